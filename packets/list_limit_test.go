package packets_test

import (
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

func TestLongListIsRefusedWhileItIsRead(t *testing.T) {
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
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err = packets.New(p.Type()).Decode(h, encoded[len(encoded)-h.Remaining:], packets.V5)
		runtime.ReadMemStats(&after)
		require.ErrorContains(t, err, "more than 100,000 times")
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(4*len(encoded)), p.Type())
	}
}
