package unittest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
)

// TestDurabilityOf checks that the most specific setting applies.
func TestDurabilityOf(t *testing.T) {
	const m, q, f = ack.DurabilityMemory, ack.DurabilityQuorum, ack.DurabilityFsync
	all := ack.Durabilities{
		Broker:    m,
		Listeners: map[string]ack.Durability{"quorum": q, "default": ack.DurabilityDefault},
		Topics: map[string]ack.Durability{
			"a": f, "a/b": m, "a/b/c": q, "x/y": f,
			"a/d": ack.DurabilityDefault, "/": f,
		},
	}
	for _, tc := range []struct {
		d               ack.Durabilities
		listener, topic string
		want            ack.Durability
	}{
		{ack.Durabilities{}, "any", "t", q},
		{ack.Durabilities{Broker: f}, "any", "t", f},
		{all, "", "t", m},
		{all, "unnamed", "t", m},
		{all, "default", "t", m},
		{all, "quorum", "t", q},
		{all, "quorum", "a", f},
		{all, "quorum", "a/", f},
		{all, "quorum", "a/x/y/z", f},
		{all, "quorum", "ab", q},
		{all, "quorum", "a/b", m},
		{all, "quorum", "a/bc", f},
		{all, "quorum", "a/b/x", m},
		{all, "quorum", "a/b/c/d", q},
		{all, "quorum", "a/d/e", f},
		{all, "quorum", "x", q},
		{all, "quorum", "x/y", f},
		{all, "quorum", "/", f},
		{all, "quorum", "/a", q},
	} {
		require.Equal(t, tc.want, tc.d.ForTopic(tc.topic, tc.d.ForListener(tc.listener)),
			"listener %q, topic %q", tc.listener, tc.topic)
	}
}
