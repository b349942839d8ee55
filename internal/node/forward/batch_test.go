package forward

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

func TestDamagedBatchHasNoSerial(t *testing.T) {
	batch := NewBatchBuffer()
	setSerial(batch, dedup.Serial{Origin: 4, Number: 10})
	require.Equal(t, dedup.Serial{Origin: 4, Number: 10}, SerialOf(batch))
	for size := range len(batch) {
		require.Zero(t, SerialOf(batch[:size]))
	}
}

// A batch has one result. With shards, the messages of two publishers may have different ones.
func TestPublishersShareNoBatchWithShards(t *testing.T) {
	from := func(publisher uint64, qos packets.QoS) *engine.Routed {
		return engine.RoutedFixture{
			Packet: &packets.Publish{QoS: qos}, Sequence: session.SequenceID{Number: publisher},
		}.Build()
	}
	o := &OutgoingBatch{waits: make([]*ack.Pending, 1), sequence: session.SequenceID{Number: 1}}
	require.False(t, o.accepts(from(2, 1), "", true))
	require.True(t, o.accepts(from(1, 1), "", true))
	require.True(t, o.accepts(from(2, 0), "", true), "nobody waits for its result")
	require.True(t, o.accepts(from(2, 1), "", false))
}
