package node

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// storedWith returns a stored session that has subscribed to filters.
func storedWith(filters ...string) *fsm.Session {
	sess := &fsm.Session{Expiry: 60}
	for _, filter := range filters {
		sub := engine.SubscriptionFixture{Filter: filter, QoS: 2}.Build()
		sess.SetSubscription(filter, engine.AppendSubscription(nil, sub))
	}
	return sess
}

// restoreUnread adopts and wakes the session "m". read completes it with what the store has.
func restoreUnread(n *testNode, replicated *fsm.Session) (read func(*fsm.Session) *engine.Session) {
	useSharedStore(n.clusterNode)
	o := fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3, FailoverIndex: 9}
	in := &engine.FailoverSession{ClientID: "m", Placement: o, Stored: replicated}
	n.reader.workers = loaders // so that none is started
	n.reader.isWatched = true
	n.Adopt(in, n.BeginAdoption())
	u := n.b.Sessions().Wake("m").Place().Unread()
	return func(stored *fsm.Session) *engine.Session {
		applyLoaded(in, stored)
		u.Fill(in)
		u.FinishRestore()
		s := n.b.Sessions().Wake("m")
		stopExpiry(s)
		return s
	}
}

// Guarantee 4: a failed node has stored a QoS 2 message without a deduplication record. Its
// publisher uses the packet identifier again before the successor has read the session.
func TestUnreadSessionRecognisesARepetition(t *testing.T) {
	for name, tc := range map[string]struct {
		again, endedAt uint64
		queued         int
	}{
		"the same message":           {again: 8, queued: 1},
		"the next message":           {queued: 2},
		"the next message, with DUP": {again: 8, endedAt: 5, queued: 2},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x")
			read := restoreUnread(n, storedWith("t"))
			message := func(at, again uint64) *core.Message {
				return &core.Message{
					ID: engine.MsgID{Origin: at, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2,
					Origin: &core.Origin{PacketID: 7, At: at, Again: again},
				}
			}
			n.State().Delivered.End("p", dedup.Key{PacketID: 7}, tc.endedAt)
			batch := n.b.NewBatch()
			batch.BeginWaiting(message(9, tc.again), core.SequenceID{}, false)
			n.b.RouteToSessions(batch)
			batch.Release()
			stored := storedWith("t")
			stored.Add(core.Entry{Seq: 1, QoS: 2, Msg: message(3, 0), Fresh: true})
			require.Equal(t, tc.queued, read(stored).Queue().Len())
		})
	}
}

func TestUnreadSessionGetsTheSubscriptionsOfTheStore(t *testing.T) {
	read := restoreUnread(newTestNode(t, "x"), storedWith("both", "log"))
	s := read(storedWith("both", "store"))
	require.Equal(t, []string{"both", "store"}, slices.Sorted(maps.Keys(s.EncodedSubscriptions())))
}

// After a start, the first message for all devices must not leave a set and a timer with each.
func TestUnreadSessionRemembersMessagesOnlyIfACopyCanCome(t *testing.T) {
	for nothingRerouted, remembered := range map[bool]int{false: 1, true: 0} {
		n := newTestNode(t, "x")
		useSharedStore(n.clusterNode)
		o := fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3, FailoverIndex: 9}
		in := &engine.FailoverSession{ClientID: "m", Placement: o, Stored: storedWith("t")}
		n.reader.workers = loaders // so that none is started
		n.reader.isWatched = true
		n.Adopt(in, n.BeginAdoption())
		s := n.b.Sessions().Wake("m")
		u := s.Place().Unread()

		batch := n.b.NewBatch()
		m := &core.Message{ID: engine.MsgID{Origin: 9, Number: 1}, TopicName: "t", QoS: 1}
		batch.BeginWaiting(m, core.SequenceID{}, false)
		n.b.RouteToSessions(batch)
		batch.Release()
		in.NothingRerouted = nothingRerouted
		u.Fill(in)
		u.FinishRestore()
		stopExpiry(s)

		require.Equal(t, 1, s.Queue().Len())
		require.Equal(t, remembered, s.Internals().Seen().Len())
	}
}
