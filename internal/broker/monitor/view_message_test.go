package monitor

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

func TestPublishSize(t *testing.T) {
	for _, n := range []int{0, 100, 123, 124, 125, 16378, 16379, 16380, 3 << 20} {
		p := packets.Publish{TopicName: "t", QoS: 1, PacketID: 1}
		size := limits.PublishSize(&p, packets.V5, n)
		p.Payload = make([]byte, n)
		require.Equal(t, p.Size(packets.V5), size, n)
	}
}
