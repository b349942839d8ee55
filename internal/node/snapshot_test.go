package node

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// A node that has restored a snapshot must decide like one that has applied the whole log.

// restoredFrom returns a new node that has restored a snapshot of source.
func restoredFrom(t *testing.T, source *clusterNode) *clusterNode {
	t.Helper()
	write, err := (*stateMachine)(source).Snapshot()
	require.NoError(t, err)
	var buf bytes.Buffer
	require.NoError(t, write(&buf))
	n := newAgreed(t).n
	require.NoError(t, (*stateMachine)(n).Restore(&buf))
	return n
}

// A delivery becomes known after its exchange has ended. The next message with the same packet
// identifier is not taken for a repetition.
func TestSnapshotHasTheEndsOfExchanges(t *testing.T) {
	source := newAgreed(t).n
	source.State().Delivered.End("pub", dedup.Key{PacketID: 7}, 20)
	source.State().Delivered.EndAll("gone", 20)
	to := dedup.Recipient{Kind: dedup.Session, Name: "sub"}
	for _, n := range []*clusterNode{source, restoredFrom(t, source)} {
		for _, publisher := range []string{"pub", "gone"} {
			n.State().Delivered.Agree(publisher, &core.Origin{PacketID: 7, At: 10}, to)
			next := &core.Origin{PacketID: 7, At: 30, Again: 30}
			require.True(t, n.State().Delivered.Take(publisher, next, to, true), publisher)
		}
	}
}

// A publisher may wait for a retained message that the keeper has only from a snapshot.
func TestKeeperHasTheChangesOfASnapshot(t *testing.T) {
	source := newAgreed(t).n
	source.Mirror().Advance(7)
	require.Equal(t, uint64(7), restoredFrom(t, source).Mirror().LastIndex())
}

// A snapshot does not tell which sessions have had the messages that this node was sending. So the
// node does not send them again to the heirs of a lost node.
func TestMessagesFromBeforeASnapshotAreOver(t *testing.T) {
	require.True(t, restoredFrom(t, newAgreed(t).n).Forwarder.Internals().IsFromEarlierTerm(forward.OutgoingBatchFixture{RoutedIndex: 5}.Build()))
}

// The client of a delayed will has begun a new session, and this node learns that only from a
// snapshot. It publishes the will at once [MQTT-3.1.2-8].
func TestWillBecomesDueInASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPublishing(t)
		defer n.Member.Internals().Wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		w := engine.WillFixture{Message: engine.Message{TopicName: "w", QoS: 1}, Delay: time.Hour}.Build()
		for _, waits := range []bool{true, false} {
			n.State().ChangeForTest(func(f fsm.Facts) {
				f.Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
					Epoch: 4, Node: "self", FailedOver: true, Will: engine.EncodeWill(w, 60), Waits: waits,
				}}}
			})
			require.Empty(t, n.take())
			n.publishPendingWills()
			n.publishPendingWills()
			synctest.Wait()
		}
		require.Len(t, n.take(), 1)
	})
}
