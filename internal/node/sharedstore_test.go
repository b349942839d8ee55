package node

import (
	"bytes"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/replication"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// fencedSession returns a session of this node in a cluster whose nodes share a store.
func fencedSession(t *testing.T, a *bareNode) *engine.Session {
	t.Helper()
	s := a.n.newSession("x")
	*s.Internals().Fence = kv.Fence{Epoch: 4, Step: 2}
	a.Facts().Placements["x"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 9, MovedEpoch: 4, FailoverIndex: 2}
	a.StoreForTest("x").Expiry = 60
	return s
}

func entryFrom(publisher string, seq, at uint64) *core.Entry {
	return &core.Entry{Seq: seq, Fresh: true, Msg: &core.Message{
		Publisher: publisher,
		Origin:    &core.Origin{PacketID: 7, At: at},
	}}
}

func (a *bareNode) apply(node string, records ...[]byte) any {
	cmd := fsm.DedupRecordsCommand()
	for _, rec := range records {
		cmd = append(cmd, rec...)
	}
	return a.n.machine().Apply(1, node, cmd)
}

// A message that arrives while its session is being restored is written when the failover ends.
// Whoever waits for it waits until the store has it.
func TestStoreWaitsForTheEndOfAFailover(t *testing.T) {
	a := newBareNode(t)
	j := kv.NewFencedWriter(new(acceptingStore), a.n.Log(), nil, nil)
	useSharedWriter(a.n, j)
	journal := a.n.b.Internals().Journal
	results := make(chan packets.ReasonCode, 3)
	wait := func() *ack.Pending {
		w := ack.NewPending(func(c packets.ReasonCode) { results <- c })
		return w
	}
	a.n.logStore.Park()
	for _, await := range []func(*ack.Pending, ack.Durability){journal.Await, journal.AwaitDespiteFailure} {
		w := wait()
		await(w, ack.DurabilityQuorum)
		w.Finish(packets.Success)
	}
	journal.Enqueue(wait(), ack.DurabilityQuorum)
	require.False(t, commit(t.Context(), j))
	j.Write("session/x", kv.Fence{Epoch: 1}, nil, kv.Op{Space: "session/x", Key: []byte("q")})
	a.n.logStore.Unpark()
	a.n.proposeChanges()
	require.Empty(t, results)
	require.False(t, commit(t.Context(), j))
	for range 3 {
		require.Equal(t, packets.Success, <-results)
	}
}

// With a shared store, a QoS 2 message is sent to its subscriber only after the store has it and
// all nodes know that. This also applies to messages without an Origin.
func TestQoS2WaitsForTheCluster(t *testing.T) {
	a := newBareNode(t)
	j := kv.NewFencedWriter(new(acceptingStore), a.n.Log(), nil, nil)
	useSharedWriter(a.n, j)
	s := fencedSession(t, a)
	markPersistent(s)
	last := func() []byte {
		return j.Writer.Internals().Units()[len(j.Writer.Internals().Units())-1].Internals().DedupRecord
	}
	e := core.Entry{Seq: 1, QoS: 1, Msg: new(core.Message)}
	s.Queue().Log().Enqueued(&e)
	require.Empty(t, last())
	e.QoS = 2
	s.Queue().Log().Enqueued(&e)
	require.Equal(t, s.Place().DedupRecordFor(&e), last())
	require.NotEmpty(t, last())
	s.Queue().Log().Sent(&e)
	require.Empty(t, last())
	s.Queue().Log().PubRecReceived(&e)
	require.Equal(t, fsm.RecordOwner(), last())
	require.Nil(t, a.apply("self", last(), s.Place().DedupRecordFor(entryFrom("pub", 3, 10))))
	require.Equal(t, uint64(3), a.Facts().Sessions()["x"].Recorded)
}

// When a session moves, the command for the move contains the number of the last message that the
// old owner has transferred, even if the messages themselves are in a shared store.
func TestMoveTellsHowFarTheSessionHadCome(t *testing.T) {
	n := newTestNode(t, "x")
	var proposed [][]byte
	n.useCluster(commandRecorder{n.stub(), &proposed})
	useSharedStore(n.clusterNode)
	old := n.subscriber("m", "t")
	for number := range uint64(3) {
		old.Queue().Push(core.Entry{Msg: &core.Message{
			ID:        engine.MsgID{Origin: 1, Number: number},
			TopicName: "t", QoS: 1,
		}, QoS: 1})
	}
	whole := transferOf(t, old, 1, 0)
	s := n.newSession("m")
	enterPhase(s, engine.PhaseFetching)
	s.Internals().PhaseData().Collected = []engine.Collected{{Entry: core.Entry{Msg: &core.Message{
		ID:        engine.MsgID{Origin: 1, Number: 9},
		TopicName: "t", QoS: 1,
	}, QoS: 1}}}
	require.NoError(t, n.FinishFetch(s, whole))
	require.Equal(t, 4, s.Queue().Len())
	require.ErrorIs(t, n.placement.commitMove(t.Context(), s,
		fsm.Move{
			Claimed: fsm.Claimed{Epoch: 9, Owner: "x"}, ClientID: "m", What: fsm.Whole,
			Expiry: 60,
		}), engine.ErrSuperseded)
	require.Len(t, proposed, 1)
	want := fsm.Move{
		ClientID: "m", Claimed: fsm.Claimed{Epoch: 9, Owner: "x"}, What: fsm.Whole, Expiry: 60,
		From: 3,
	}
	require.Equal(t, want.Command(), proposed[0])
}

// A node may be the only one that knows which messages a session has received. When the session
// moves to another node, the node transfers this knowledge and deletes its own copy. If the session
// comes back, it brings the current knowledge with it.
func TestOwnerForgetsWhatItTransferred(t *testing.T) {
	a := newBareNode(t)
	a.n.setUp(true)
	s := a.n.newSession("x")
	a.n.register(s)
	h := dedup.Recipient{Kind: dedup.Session, Name: "x"}
	o := &core.Origin{PacketID: 7, At: 10}
	require.True(t, a.Delivered.Take("pub", o, h, false))
	a.n.DropTransferred("x")
	a.n.wait()
	require.False(t, a.Delivered.Has("pub", o, h))
}

// The deduplication records of a session that has ended may still be on their way to the replicated
// log.
func TestNewSessionHasGreaterNumbersThanAnEndedOne(t *testing.T) {
	n := newTestNode(t)
	useSharedStore(n.clusterNode)
	old := n.newSession("m")
	old.Queue().Skip(70_000)
	old.End()
	s, _, err := n.b.Internals().TakeSession(t.Context(), "m", fsm.Creator{}, nil, true, false)
	require.NoError(t, err)
	require.GreaterOrEqual(t, s.Queue().Last(), uint64(70_000))
	require.EqualValues(t, 1, core.IDOf(s.Queue().Last()+1))
}

// The last session of the client was only in the store, and the replicated log has its
// deduplication records.
func TestNewSessionHasGreaterNumbersThanTheDedupRecords(t *testing.T) {
	n := newTestNode(t)
	useSharedStore(n.clusterNode)
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 2}
	n.State().StoreForTest("m").Recorded = 5
	s, _, err := n.b.Internals().TakeSession(t.Context(), "m", fsm.Creator{}, nil, true, false)
	require.NoError(t, err)
	require.GreaterOrEqual(t, s.Queue().Last(), uint64(5))
}

// Guarantee 7: a member of a shared group gets a message that is redelivered. In the same commit,
// the shared store refuses a session that this node has lost. Only if that is the member's own
// session, the message may be lost, and the sender must give it to another member.
func TestOnlyTheFailureOfTheTakerIsAnError(t *testing.T) {
	lost := &fsm.Placement{Node: "x", Owner: "x", Epoch: 3, MovedEpoch: 3, FailoverIndex: 9}
	for name, c := range map[string]struct {
		gone string
		want packets.ReasonCode
	}{
		"another session is lost": {"other", packets.Success},
		"the member fails":        {"m", packets.ServerUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.useCluster(acceptingCluster{n.stub()})
			store := &acceptingStore{stale: []string{kv.SessionPrefix + c.gone}}
			j := kv.NewFencedWriter(store, n.Log(), nil, nil)
			useSharedWriter(n.clusterNode, j)
			*j.Internals().Stale = n.checkStale
			*j.Internals().ProposeDedup = func(_ [][]byte, wait *ack.Pending) {}
			fence := kv.Fence{Epoch: 3, Step: 2}
			for _, id := range []string{"m", "other"} {
				n.State().Facts().Placements[id] = &fsm.Placement{
					Node: "self", Owner: "self",
					Epoch: 3, MovedEpoch: 3, FailoverIndex: 2,
				}
			}
			m := n.subscriber("m", testGroup)
			*m.Internals().Expiry = 60
			*m.Internals().Fence = fence
			*m.Internals().Durable = true
			j.Write(kv.SessionPrefix+"other", fence, nil, kv.Op{Space: kv.SessionPrefix + "other"})

			result := make(chan packets.ReasonCode, 1)
			e := core.Entry{
				Msg: &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 1},
				QoS: 1, Share: testGroup,
			}
			n.b.Internals().Redeliver([]core.Entry{e}, false, func(_ *core.Entry, given bool, code packets.ReasonCode) {
				require.True(t, given)
				result <- code
			})
			require.Empty(t, result)
			n.State().Facts().Placements[c.gone] = lost
			n.proposeChanges()
			for commit(t.Context(), j) {
			}
			require.Equal(t, c.want, <-result)
		})
	}
}

// The store loses its data while a session is moving to another node, being restored, or
// redelivering its messages after its end. If the session stays, the store must have all of it.
func TestSessionThatIsMovingIsWrittenAgain(t *testing.T) {
	for _, p := range []engine.Phase{engine.PhaseOwned, engine.PhaseTransferring, engine.PhaseRestoring, engine.PhaseEnded} {
		t.Run(p.String(), func(t *testing.T) {
			n := mirrorNode(t, new(emptyStore))
			j := n.SharedWriter().Lane("")
			s := n.newSession("x")
			*s.Internals().Phase = p
			*s.Internals().Durable = p != engine.PhaseRestoring
			*s.Internals().Expiry = 60
			*s.Internals().DisconnectedAt = n.b.Nano()
			s.Queue().Resume(core.Entry{Seq: 1, QoS: 1, Msg: &core.Message{TopicName: "t"}})
			n.register(s)
			_, err := n.RewriteSessions(t.Context(), "")
			require.NoError(t, err)
			if p == engine.PhaseRestoring {
				s.Place().FinishRestore()
				stopExpiry(s)
			}
			var keys []string
			for _, u := range j.Writer.Internals().Units() {
				for _, op := range u.Internals().Ops {
					keys = append(keys, string(op.Key[:min(1, len(op.Key))]))
				}
			}
			require.Contains(t, keys, "q")
		})
	}
}

// The store has lost its data, and fails while a node writes it again. The node must not encode all
// of its sessions in memory meanwhile.
func TestMemoryIsBoundedWhileDataIsWrittenAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(emptyStore)
		store.unavailable.Store(true)
		n := mirrorNode(t, store)
		j := n.SharedWriter().Lane("")
		const sessions, size = 200, 1 << 20
		m := &core.Message{TopicName: "t", Payload: make([]byte, size)}
		for i := range sessions {
			s := n.newSession(strconv.Itoa(i))
			markPersistent(s)
			s.Queue().Resume(core.Entry{Seq: 1, QoS: 1, Msg: m})
			n.register(s)
		}
		var wg sync.WaitGroup
		wg.Go(func() { j.Run(n.Context()) })
		wg.Go(func() { _, _ = n.RewriteSessions(n.Context(), "") })
		defer wg.Wait()
		defer n.cancel()
		written := func() (waiting int, all uint64) {
			time.Sleep(time.Minute)
			j.Writer.Internals().Mu.Lock()
			defer j.Writer.Internals().Mu.Unlock()
			return j.Writer.Internals().Bytes(), j.Writer.Internals().Last()
		}
		waiting, _ := written()
		require.LessOrEqual(t, waiting, kv.MaxPendingBytes+2*size)
		store.unavailable.Store(false)
		waiting, all := written()
		require.Zero(t, waiting)
		require.GreaterOrEqual(t, all, uint64(sessions))
	})
}

// The first node of a cluster decides where sessions are stored: in the replicated log or in a
// shared store. Nodes with the other setting are refused, even after the state was restored from a
// snapshot.
func TestSessionsAreStoredWhereTheFirstNodeStoresThem(t *testing.T) {
	node := func(where string) membership.Node {
		return membership.Node{Name: "x", Attributes: map[string]string{membership.AttributeSessions: where}}
	}
	for first, other := range map[string]string{
		membership.SessionsInLog:   membership.SessionsInStore,
		membership.SessionsInStore: membership.SessionsInLog,
	} {
		a := newBareNode(t)
		sm := a.n.machine()
		require.NoError(t, sm.Admits(node(first)))
		require.NoError(t, sm.Admits(node(other)))
		sm.NodeUp(1, node(first))
		require.NoError(t, sm.Admits(node(first)))
		require.ErrorContains(t, sm.Admits(node(other)), first)
		require.Equal(t, first == membership.SessionsInStore, (a.Store().Sessions == fsm.SharedStore))

		write, err := sm.Snapshot()
		require.NoError(t, err)
		var buf bytes.Buffer
		require.NoError(t, write(&buf))
		again := newBareNode(t)
		require.NoError(t, again.n.machine().Restore(&buf))
		require.Equal(t, first == membership.SessionsInStore, (again.Store().Sessions == fsm.SharedStore))
		require.Error(t, again.n.machine().Admits(node(other)))
	}
}

// If all nodes share a store, the replicated log contains only the expiry and the subscriptions of
// a session. Its queue is only in the store.
func TestNarrowReplication(t *testing.T) {
	a := newBareNode(t)
	n := a.n
	useSharedStore(n)
	s := n.newSession("x")
	setEpoch(s, 1)
	makePersistent(s)
	n.b.Internals().Journal.Replace(s)
	sub, err := n.b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: "t", QoS: 1}, nil)
	require.NoError(t, err)
	*sub.Internals().S = s
	_, err = s.Internals().Subscribe(sub)
	require.NoError(t, err)
	lockSession(s)
	s.Queue().Push(core.Entry{
		Msg: &core.Message{TopicName: "t", Payload: []byte("secret"), QoS: 1},
		QoS: 1,
	})
	s.LogMeta()
	var enc fsm.Encoder
	enc.Add(n.logStore.Internals().ChangesOf(s, replication.PendingChanges(s)))
	unlockSession(s)
	a.Facts().Placements["x"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 1, MovedEpoch: 1}
	n.machine().Apply(1, "self", enc.Take())
	k := a.Facts().Sessions()["x"]
	require.Equal(t, uint32(60), k.Expiry)
	require.Empty(t, k.Entries)
	require.Contains(t, slices.Collect(k.Subscriptions.Filters()), "t", "they decide what the session's successor is sent")
	require.Len(t, n.SharedWriter().Lane("").Writer.Internals().Units(), 4, "all of it goes to the store")
}
