package rules

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/expression"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
	"github.com/shoalmq/shoal/topics"
)

func FuzzTemplate(f *testing.F) {
	f.Add([]byte(`alarms/{levels[1]}/{json.kind ?? "}"}`))
	f.Add([]byte(`$shoal/tenant/{levels[0]}/x{ {a: 'b'}.a }`))
	var in expression.Input
	limits := parsertest.Limits{Fixed: 256 << 10, PerByte: 50_000, Variants: 50}
	f.Fuzz(func(t *testing.T, source []byte) {
		limits.Check(t, source, func(source []byte) { _, _ = parseTemplate(string(source)) })
		parsed, err := parseTemplate(string(source))
		if err != nil {
			return
		}
		in.Set(&shoal.Message{TopicName: "a/b", Payload: []byte(`{"kind": "+/#"}`)})
		if topic, err := parsed.fill(&in); err == nil {
			require.NoError(t, topics.ValidateName(topic))
		}
	})
}
