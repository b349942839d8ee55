package redis_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/redis"
	"github.com/shoalmq/shoal/auth/source"
)

func TestConfigIsChecked(t *testing.T) {
	for want, cfg := range map[string]redis.Config{
		"Config.URL is empty":       {},
		"Config.URL cannot be read": {URL: "redis://user:secret@:x"},
		"acl.AsWritten": {
			URL:    "redis://127.0.0.1:1",
			Source: source.Config{Order: acl.AsWritten},
		},
		"Config.Login": {
			URL:    "redis://127.0.0.1:1",
			Source: source.Config{Login: "x"},
		},
	} {
		_, err := redis.New(cfg)
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "secret")
	}
}
