package unittest

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/shoalmq/shoal/internal/base/redact"
)

func TestURL(t *testing.T) {
	for text, want := range map[string]string{
		"redis://host:6379/0?addr=b:1":        "redis://host:6379/0?addr=b:1",
		"redis://u:Sec/r@et#@host":            "redis://u:xxxxx@host",
		"u:Secret@host":                       "u:xxxxx@host",
		"https://Secret@host/a":               "https://xxxxx@host/a",
		"https://host/a?x=1&api_key=Secret&y": "https://host/a?x=1&api_key=xxxxx&y",
		"redis://h?sentinel_password=Sec@ret": "redis://xxxxx",
		"redis://u:Sec?key=ret@host":          "redis://xxxxx",
	} {
		assert.Equal(t, want, redact.URL(text))
	}
}

func TestAddress(t *testing.T) {
	for text, want := range map[string]string{
		"https://example.org/":                         "https://example.org/",
		"https://hooks.example.org/services/hunter2":   "https://hooks.example.org/xxxxx",
		"https://example.org?k=hunter2":                "https://example.org?xxxxx",
		"https://example.org/x?hunter2=a@hunter2":      "https://xxxxx",
		"redis://:hunter2@host:6379/0?pw=hunter2":      "redis://xxxxx@host:6379/0?xxxxx",
		"postgres://ann:hunter/2#@host/db":             "postgres://xxxxx",
		"sqlserver://host;pwd=hunter2":                 "sqlserver://host;xxxxx",
		"ann:hunter2@tcp(host:3306)/db":                "xxxxx@tcp(host:3306)/xxxxx",
		"host=db user=ann password=hunter2":            "xxxxx",
		"wss://hunter2@broker.example.org:443#hunter2": "wss://xxxxx@broker.example.org:443#xxxxx",
	} {
		assert.Equal(t, want, redact.Address(text))
	}
}
