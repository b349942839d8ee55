package node

import (
	"bytes"
	"io"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A node that has restored a snapshot must decide like one that has applied the whole log.

// restoredFrom returns a new node that has restored a snapshot of source.
func restoredFrom(t *testing.T, source *clusterNode) *clusterNode {
	t.Helper()
	write, err := source.machine().Snapshot()
	require.NoError(t, err)
	var buf bytes.Buffer
	require.NoError(t, write(&buf))
	n := newBareNode(t).n
	require.NoError(t, n.machine().Restore(&buf))
	return n
}

// A delivery becomes known after its exchange has ended. The next message with the same packet
// identifier is not taken for a repetition.
func TestSnapshotHasTheEndsOfExchanges(t *testing.T) {
	source := newBareNode(t).n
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

// A publisher may wait for a retained message that the mirror writer has only from a snapshot.
func TestMirrorWriterHasTheChangesOfASnapshot(t *testing.T) {
	source := newBareNode(t).n
	source.Mirror().Advance(7)
	require.Equal(t, uint64(7), restoredFrom(t, source).Mirror().LastIndex())
}

// A snapshot does not tell which sessions have had the messages that this node was sending. So the
// node does not send them again to the successors of a failed node.
func TestMessagesFromBeforeASnapshotAreOver(t *testing.T) {
	require.True(t, restoredFrom(t, newBareNode(t).n).Forwarder.Internals().IsFromEarlierTerm(forward.OutgoingBatchFixture{RoutedIndex: 5}.Build()))
}

// The client of a delayed will has started a new session, and this node learns that only from a
// snapshot. It publishes the will at once [MQTT-3.1.2-8].
func TestWillBecomesDueInASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		defer n.cancelAndWait()
		w := engine.WillFixture{Message: engine.Message{TopicName: "w", QoS: 1}, Delay: time.Hour}.Build()
		for _, waits := range []bool{true, false} {
			n.State().ChangeForTest(func(f fsm.Facts) {
				f.Placements["ill"] = &fsm.Placement{Due: []fsm.DueWill{{
					Epoch: 4, Node: "self", FailedOver: true, Will: engine.EncodeWill(w, 60), Waits: waits,
				}}}
			})
			require.Empty(t, n.takeBatches())
			n.publishPendingWills()
			n.publishPendingWills()
			synctest.Wait()
		}
		require.Len(t, n.takeBatches(), 1)
	})
}

// readHook calls fn at the first Read.
type readHook struct {
	io.Reader
	fn func()
}

func (d *readHook) Read(b []byte) (int, error) {
	if d.fn != nil {
		d.fn()
		d.fn = nil
	}
	return d.Reader.Read(b)
}

// Guarantees 1 and 2: while a serving node restores its state from a snapshot, it does not know the
// subscribers of the other nodes. It must not acknowledge a message that arrives in the meantime,
// nor one that it started to route before.
func TestNothingIsAcceptedWhileASnapshotIsRestored(t *testing.T) {
	a := newBareNode(t)
	n := a.n
	n.State().Enter("self", fsm.Member{})
	a.SetRoute("other", "t", fsm.Members{All: 1})
	n.setUp(true)
	n.markAnnounced()
	write, err := n.machine().Snapshot()
	require.NoError(t, err)
	var snapshot bytes.Buffer
	require.NoError(t, write(&snapshot))

	var meanwhile packets.ReasonCode
	publish := func(code *packets.ReasonCode) {
		require.NoError(t, n.b.Internals().Publish(&engine.Message{TopicName: "t", QoS: 1}, "pub", nil,
			func(c packets.ReasonCode) { *code = c }))
	}
	read := &readHook{Reader: &snapshot, fn: func() { publish(&meanwhile) }}
	leaseEpoch := n.Member.Internals().Epoch.Load()
	require.NoError(t, n.machine().Restore(read))
	require.Equal(t, packets.ServerUnavailable, meanwhile)
	require.NotEqual(t, leaseEpoch, n.Member.Internals().Epoch.Load(),
		"what was being matched before is not acknowledged either")
	require.False(t, n.Serving(), "it is up again by a NodeUp of its own")
	require.False(t, n.IsUp())
	require.True(t, a.HasRoute("other", "t"))
}

// A node that restores a snapshot also has the retained messages whose topics start with '$', which
// the filter "#" does not match.
func TestSnapshotHasRetainedMessagesOfHiddenTopics(t *testing.T) {
	source, n := newBareNode(t).n, newBareNode(t).n
	for _, topic := range []string{"a", "$app/x", "$SYS/x"} {
		source.b.RetainedStore().Set(&core.Message{TopicName: topic, Payload: []byte("x")})
	}
	write, err := source.machine().Snapshot()
	require.NoError(t, err)
	var buf bytes.Buffer
	require.NoError(t, write(&buf))
	n.b.RetainedStore().Set(&core.Message{TopicName: "$app/old", Payload: []byte("x")})
	require.NoError(t, n.machine().Restore(&buf))
	for _, topic := range []string{"a", "$app/x", "$SYS/x"} {
		_, has := n.b.RetainedStore().Get(topic)
		require.True(t, has, topic)
	}
	require.Equal(t, 3, n.b.RetainedStore().Len())
}

// Bans are created and removed by commands in the replicated log, and are part of snapshots.
func TestBansInSnapshots(t *testing.T) {
	a := newBareNode(t)
	sm := a.n.machine()
	now := time.Unix(1000, 0)
	for i, ban := range []bans.Ban{
		{ClientID: "c"},
		{Principal: "p", Until: time.Unix(2000, 5)},
		{Address: netip.MustParsePrefix("10.0.0.0/8"), Reason: "r"},
		{ClientID: "d"},
	} {
		require.Equal(t, false, sm.Apply(uint64(i), "a", bans.Command(ban, false, now)))
	}
	require.Equal(t, true, sm.Apply(5, "b", bans.Command(bans.Ban{ClientID: "d"}, true, now)))
	require.Equal(t, false, sm.Apply(6, "b", bans.Command(bans.Ban{ClientID: "d"}, true, now)))
	write, err := sm.Snapshot()
	require.NoError(t, err)
	var buf bytes.Buffer
	require.NoError(t, write(&buf))
	again := newBareNode(t)
	again.n.b.BanList().Put(bans.Ban{ClientID: "stale"})
	require.NoError(t, again.n.machine().Restore(&buf))
	require.ElementsMatch(t, a.n.b.BanList().Snapshot(), again.n.b.BanList().Snapshot())
	require.Len(t, again.n.b.BanList().Snapshot(), 3)
	require.NotNil(t, again.n.b.BanList().Find("", "", netip.MustParseAddr("10.1.2.3"), now))
	for _, broken := range [][]byte{
		append(fsm.BanCommand(), 0), append(fsm.BanCommand(), 0, 0, 'x', 0, 0, 0),
		append(fsm.BanCommand(), 0, 0, 'a', 1, 'x', 0, 0),
	} {
		require.Error(t, sm.Apply(7, "a", broken).(error))
	}
}

// A running node that was cut off gets a snapshot. It drops all its sessions, because other nodes
// may have them. If the snapshot says that it is a member and has sessions, it creates these again
// when it is up. Until then it accepts no messages.
func TestSnapshotForARunningNode(t *testing.T) {
	for name, up := range map[string]bool{"that takes part": true, "that was evicted": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				source := newBareNode(t)
				if up {
					source.Enter("self", fsm.Member{Since: 2, Reference: "self:1883"})
				}
				*source.Facts().MembershipIndex = 8
				source.Facts().Placements["mine"] = &fsm.Placement{
					Owner: "self", Epoch: 3, MovedEpoch: 2, FailoverIndex: 7,
					EarlierFailovers: []uint64{4, 5},
				}
				source.StoreForTest("mine").Expiry = 60
				source.StoreForTest("mine").Add(core.Entry{
					Msg: &core.Message{TopicName: "t"}, Seq: 1,
					QoS: 1,
				})
				source.Facts().Placements["moved"] = &fsm.Placement{Owner: "other", Epoch: 4, MovedEpoch: 4}
				source.StoreForTest("moved").Expiry = 60
				write, err := source.n.machine().Snapshot()
				require.NoError(t, err)
				var buf bytes.Buffer
				require.NoError(t, write(&buf))

				n := newBareNode(t).n
				n.setUp(true)
				n.finishChange(5)
				n.register(n.newSession("moved"))
				n.register(n.newSession("mine"))
				require.NoError(t, n.machine().Restore(&buf))
				go n.failovers.run()
				synctest.Wait()
				require.False(t, n.IsUp())
				require.Nil(t, n.b.Sessions().Wake("moved"))
				require.Nil(t, n.b.Sessions().Wake("mine"))
				require.Equal(t, uint64(5), n.failovers.done.Load(),
					"nothing that came later is accepted before it is back")
				if up {
					n.setUp(true)
					n.applyFailure(9, "self", "self")
					synctest.Wait()
					require.Nil(t, n.b.Sessions().Wake("moved"))
					s := n.b.Sessions().Wake("mine")
					require.Equal(t, 1, s.Queue().Len())
					require.True(t, s.Durable())
					require.Equal(t, uint64(9), s.Place().FailoverIndex())
					require.Equal(t, uint64(9), n.failovers.done.Load())
					stopExpiry(s)
				}
				n.cancel()
			})
		})
	}
}
