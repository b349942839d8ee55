package packets_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/packets"
)

func TestLongListIsRefusedWhileItIsRead(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	const n = 2_000_000
	for _, p := range []packets.Packet{
		&packets.Publish{TopicName: "t", Properties: packets.Properties{UserProperties: make([]packets.UserProperty, n)}},
		&packets.Publish{TopicName: "t", Properties: packets.Properties{SubscriptionIdentifiers: slices.Repeat([]uint32{1}, n)}},
		&packets.Subscribe{PacketID: 1, Subscriptions: slices.Repeat([]packets.Subscription{{TopicFilter: "t"}}, n)},
		&packets.Unsubscribe{PacketID: 1, TopicFilters: slices.Repeat([]string{"t"}, n)},
	} {
		encoded, err := p.Append(nil, packets.V5)
		require.NoError(t, err)
		h, err := packets.ParseFixedHeader(encoded)
		require.NoError(t, err)
		before := alone.Allocated(t)
		err = packets.New(p.Type()).Decode(h, encoded[len(encoded)-h.Remaining:], packets.V5)
		allocated := alone.Allocated(t) - before
		require.ErrorContains(t, err, "more than 100,000 times")
		require.Less(t, allocated, int64(4*len(encoded)), p.Type())
	}
}
