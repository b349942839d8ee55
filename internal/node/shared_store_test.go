package node

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/admission"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/growth"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/mirror"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// fencedSession returns a session of this node in a cluster whose nodes share a store.
func fencedSession(t *testing.T, a *bareNode) *engine.Session {
	t.Helper()
	s := a.n.b.Internals().NewSession("x")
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

func (a *bareNode) apply(node string, notes ...[]byte) any {
	cmd := fsm.DedupRecordsCommand()
	for _, note := range notes {
		cmd = append(cmd, note...)
	}
	return (*stateMachine)(a.n).Apply(1, node, cmd)
}

// acceptingStore is a store that accepts all operations, except those for the Spaces in stale.
type acceptingStore struct {
	kv.FencedStorage
	stale []string
}

func (h *acceptingStore) CommitFenced(context.Context, []kv.Op, map[string]kv.Fence) ([]string, error) {
	return h.stale, nil
}

func (*acceptingStore) Scan(context.Context, string, []byte, func(key, value []byte) error) error {
	return nil
}

func (*acceptingStore) Spaces(context.Context, string, func(space string) error) error { return nil }

// A write to the shared store may be followed by a note in the replicated log. Whoever waits for
// the store also waits for this note, even if nothing else has to be stored.
func TestStoreWaitsForNotes(t *testing.T) {
	store := new(acceptingStore)
	j := kv.NewFencedWriter(store, newBareNode(t).n.b.Internals().Log, nil, nil)
	var agreed []*ack.Pending
	var noted [][]byte
	*j.Internals().ProposeDedup = func(notes [][]byte, wait *ack.Pending) {
		wait.Add()
		agreed, noted = append(agreed, wait), append(noted, notes...)
	}
	*j.Internals().Stale = func(_ []kv.StaleSpace, done func(packets.ReasonCode)) { done(packets.Success) }
	results := make(chan packets.ReasonCode, 3)
	wait := func() {
		a := ack.NewPending(func(c packets.ReasonCode) { results <- c })
		j.Await(a)
		a.Finish(packets.Success)
	}
	wait()
	require.Equal(t, packets.Success, <-results, "there is nothing to wait for")

	j.Write("session/x", kv.Fence{Epoch: 1}, []byte("old"))
	j.Write("session/x", kv.Fence{Epoch: 2}, []byte("note"), kv.Op{Space: "session/x", Key: []byte("q")})
	wait()
	require.False(t, j.Writer.Internals().Commit(t.Context()))
	require.Equal(t, [][]byte{[]byte("note")}, noted,
		"what was written before the session came here the last time is void")
	wait()
	require.False(t, j.Writer.Internals().Commit(t.Context()))
	require.Empty(t, results)
	agreed[0].Finish(packets.Success)
	require.Equal(t, packets.Success, <-results)
	require.Equal(t, packets.Success, <-results)

	store.stale = []string{"session/x"}
	j.Write("session/x", kv.Fence{Epoch: 2}, []byte("refused"),
		kv.Op{Space: "session/x", Key: []byte("q")})
	wait()
	require.False(t, j.Writer.Internals().Commit(t.Context()))
	require.Equal(t, packets.Success, <-results)
	require.Len(t, noted, 1)

	store.stale = nil
	j.Write("session/x", kv.Fence{Epoch: 3}, []byte("fails"))
	wait()
	require.False(t, j.Writer.Internals().Commit(t.Context()))
	agreed[1].Finish(packets.ServerUnavailable)
	require.Equal(t, packets.ServerUnavailable, <-results)
}

// A node that is cut off from the others may have lost a session without knowing it. The store then
// refuses the session's messages. Whoever waits for them later must not take them for stored.
func TestStoreWaitsForTheReasonOfARefusal(t *testing.T) {
	store := &acceptingStore{stale: []string{"session/x"}}
	j := kv.NewFencedWriter(store, newBareNode(t).n.b.Internals().Log, nil, nil)
	var found func(packets.ReasonCode)
	*j.Internals().Stale = func(_ []kv.StaleSpace, done func(packets.ReasonCode)) { found = done }
	results := make(chan packets.ReasonCode, 3)
	later := func(enqueue func(*ack.Pending)) {
		a := ack.NewPending(func(c packets.ReasonCode) { results <- c })
		enqueue(a)
		require.False(t, j.Writer.Internals().Commit(t.Context()))
	}
	j.Write("session/x", kv.Fence{Epoch: 1}, []byte("refused"))
	require.False(t, j.Writer.Internals().Commit(t.Context()))
	later(j.Enqueue)
	later(func(a *ack.Pending) { j.Await(a); a.Finish(packets.Success) })
	require.Empty(t, results)
	found(packets.ServerUnavailable)
	require.Equal(t, packets.ServerUnavailable, <-results)
	require.Equal(t, packets.ServerUnavailable, <-results)
	later(j.Enqueue)
	require.Equal(t, packets.Success, <-results)
}

// A message that arrives while its session is being adopted is written when the adoption ends.
// Whoever waits for it waits until the store has it.
func TestStoreWaitsForTheEndOfAnAdoption(t *testing.T) {
	a := newBareNode(t)
	j := kv.NewFencedWriter(new(acceptingStore), a.n.b.Internals().Log, nil, nil)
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
	require.False(t, j.Writer.Internals().Commit(t.Context()))
	j.Write("session/x", kv.Fence{Epoch: 1}, nil, kv.Op{Space: "session/x", Key: []byte("q")})
	a.n.logStore.Unpark()
	a.n.logStore.Internals().Propose()
	require.Empty(t, results)
	require.False(t, j.Writer.Internals().Commit(t.Context()))
	for range 3 {
		require.Equal(t, packets.Success, <-results)
	}
}

// A queued message from a publisher that may repeat it stays marked as such. The mark is written
// again when the session moves.
func TestEntryStaysFresh(t *testing.T) {
	a := newBareNode(t)
	s := a.n.b.Internals().NewSession("x")
	s.Queue().Push(*entryFrom("pub", 0, 10))
	s.Queue().Entries(func(e *core.Entry) { require.True(t, e.Fresh) })
}

// With a shared store, a QoS 2 message is sent to its subscriber only after the store has it and
// all nodes know that. This also applies to messages without an Origin.
func TestQoS2WaitsForTheCluster(t *testing.T) {
	a := newBareNode(t)
	j := kv.NewFencedWriter(new(acceptingStore), a.n.b.Internals().Log, nil, nil)
	useSharedWriter(a.n, j)
	s := fencedSession(t, a)
	*s.Internals().Expiry, *s.Internals().Durable = 60, true
	last := func() []byte {
		return j.Writer.Internals().Units[len(j.Writer.Internals().Units)-1].Internals().DedupRecord
	}
	e := core.Entry{Seq: 1, QoS: 1, Msg: new(core.Message)}
	(*engine.SessionLog)(s).Enqueued(&e)
	require.Empty(t, last())
	e.QoS = 2
	(*engine.SessionLog)(s).Enqueued(&e)
	require.Equal(t, s.DedupRecordFor(&e), last())
	require.NotEmpty(t, last())
	(*engine.SessionLog)(s).Sent(&e)
	require.Empty(t, last())
	(*engine.SessionLog)(s).PubRecReceived(&e)
	require.Equal(t, fsm.RecordOwner(), last())
	require.Nil(t, a.apply("self", last(), s.DedupRecordFor(entryFrom("pub", 3, 10))))
	require.Equal(t, uint64(3), a.Facts().Sessions["x"].Recorded)
}

// When a session moves, the command for the move contains the number of the last message that the
// old home has handed over, also if the messages themselves are in a shared store.
func TestMoveTellsHowFarTheSessionHadCome(t *testing.T) {
	n := newTestNode(t, "x")
	var proposed [][]byte
	*n.Member.Internals().Replicator = commandRecorder{n.Replicator().(stubCluster), &proposed}
	useSharedStore(n.clusterNode)
	old := n.subscriber("m", "t")
	for number := range uint64(3) {
		old.Queue().Push(core.Entry{Msg: &core.Message{
			ID:        engine.MsgID{Origin: 1, Number: number},
			TopicName: "t", QoS: 1,
		}, QoS: 1})
	}
	b, err := old.Internals().EncodeTransfer(1, 0)
	require.NoError(t, err)
	whole, err := record.Open(b)
	require.NoError(t, err)
	require.Equal(t, engine.AnswerSession, whole.Byte())
	whole.Uint()
	s := n.b.Internals().NewSession("m")
	s.Internals().Enter(engine.PhaseFetching)
	s.Collected = []engine.Collected{{Entry: core.Entry{Msg: &core.Message{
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
// moves to another node, the node hands over this knowledge and deletes its own copy. If the
// session comes back, it brings the current knowledge with it.
func TestHomeForgetsWhatItHandedOver(t *testing.T) {
	a := newBareNode(t)
	a.n.Member.Internals().Up.Store(true)
	s := a.n.b.Internals().NewSession("x")
	a.n.b.Sessions().Internals().Put(s)
	h := dedup.Recipient{Kind: dedup.Session, Name: "x"}
	o := &core.Origin{PacketID: 7, At: 10}
	require.True(t, a.Delivered.Take("pub", o, h, false))
	a.n.DropTransferred("x")
	a.n.Member.Internals().Wg.Wait()
	require.False(t, a.Delivered.Has("pub", o, h))
}

// The notes of a session that has ended may still be on their way to the replicated log.
func TestNewSessionHasGreaterNumbersThanAnEndedOne(t *testing.T) {
	n := newTestNode(t)
	useSharedStore(n.clusterNode)
	old := n.b.Internals().NewSession("m")
	old.Queue().Skip(70_000)
	old.End()
	s, _, err := n.b.Internals().TakeSession(t.Context(), "m", fsm.Creator{}, nil, true)
	require.NoError(t, err)
	require.GreaterOrEqual(t, s.Queue().Last(), uint64(70_000))
	require.EqualValues(t, 1, core.IDOf(s.Queue().Last()+1))
}

// The last session of the client was only in the store, and the replicated log has its notes.
func TestNewSessionHasGreaterNumbersThanTheNotes(t *testing.T) {
	n := newTestNode(t)
	useSharedStore(n.clusterNode)
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 2}
	n.State().StoreForTest("m").Recorded = 5
	s, _, err := n.b.Internals().TakeSession(t.Context(), "m", fsm.Creator{}, nil, true)
	require.NoError(t, err)
	require.GreaterOrEqual(t, s.Queue().Last(), uint64(5))
}

// Guarantee 7: a member of a shared group gets a message that is handed on. In the same commit, the
// shared store refuses a session that this node has lost. Only if that is the member's own session,
// the message may be lost, and the sender must give it to another member.
func TestOnlyTheLossOfTheTakerIsAnError(t *testing.T) {
	const group = "$share/g/t"
	lost := &fsm.Placement{Node: "x", Owner: "x", Epoch: 3, MovedEpoch: 3, FailoverIndex: 9}
	for name, c := range map[string]struct {
		gone string
		want packets.ReasonCode
	}{
		"another session is lost": {"other", packets.Success},
		"the member is lost":      {"m", packets.ServerUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			*n.Member.Internals().Replicator = acceptingCluster{n.Replicator().(stubCluster)}
			store := &acceptingStore{stale: []string{kv.SessionPrefix + c.gone}}
			j := kv.NewFencedWriter(store, n.b.Internals().Log, nil, nil)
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
			m := n.subscriber("m", group)
			*m.Internals().Expiry, *m.Internals().Fence, *m.Internals().Durable = 60, fence, true
			j.Write(kv.SessionPrefix+"other", fence, nil, kv.Op{Space: kv.SessionPrefix + "other"})

			result := make(chan packets.ReasonCode, 1)
			e := core.Entry{
				Msg: &core.Message{ID: engine.MsgID{Origin: 4, Number: 2}, TopicName: "t", QoS: 1},
				QoS: 1, Share: group,
			}
			n.b.Internals().Redeliver([]core.Entry{e}, func(_ *core.Entry, given bool, code packets.ReasonCode) {
				require.True(t, given)
				result <- code
			})
			require.Empty(t, result)
			n.State().Facts().Placements[c.gone] = lost
			n.logStore.Internals().Propose()
			for j.Writer.Internals().Commit(t.Context()) {
			}
			require.Equal(t, c.want, <-result)
		})
	}
}

// lossyStore is a shared Storage that can lose its data just before it writes.
type lossyStore struct {
	emptyStore
	entries map[string][]byte
	loses   bool
}

func (s *lossyStore) CommitFenced(_ context.Context, ops []kv.Op,
	_ map[string]kv.Fence,
) ([]string, error) {
	if err := s.err(); err != nil {
		return nil, err
	}
	if s.loses {
		clear(s.entries)
	}
	for _, op := range ops {
		if op.Space != kv.SpaceCluster {
			s.entries[string(op.Key)] = op.Value
		}
	}
	return nil, nil
}

func (s *lossyStore) Scan(_ context.Context, _ string, _ []byte,
	fn func(key, value []byte) error,
) error {
	for key, value := range s.entries {
		if err := fn([]byte(key), value); err != nil {
			return err
		}
	}
	return nil
}

// A node notices that the store has lost its data, even if that happens after the node has looked
// for its last sign and before it writes the next one.
func TestLossJustBeforeASignIsNoticed(t *testing.T) {
	store := &lossyStore{entries: make(map[string][]byte)}
	k := mirrorNode(t, store, 0).Mirror()
	w := mirror.CanaryFixture{K: k, RewriteSessions: noSessions, Space: mirror.CanaryPrefix + "x", Run: 1}.Build()
	w.Internals().Check()
	w.Internals().Check()
	*k.Internals().Ready = true
	store.loses = true
	w.Internals().Check()
	store.loses = false
	w.Internals().Check()
	require.False(t, *k.Internals().Ready, "the node does not write its data again")
	*k.Internals().Ready = true
	w.Internals().Check()
	require.True(t, *k.Internals().Ready, "it writes its data once")
}

// The store loses its data twice: the second time after the nodes have begun to write it again, and
// before it has their next signs.
func TestLossWhileDataIsWrittenAgainIsNoticed(t *testing.T) {
	store := &lossyStore{entries: make(map[string][]byte)}
	k := mirrorNode(t, store, 0).Mirror()
	w := mirror.CanaryFixture{K: k, RewriteSessions: noSessions, Space: mirror.CanaryPrefix + "x", Run: 1}.Build()
	w.Internals().Check()
	*k.Internals().Ready = true
	clear(store.entries)
	store.unavailable.Store(true)
	w.Internals().Check()
	*k.Internals().Ready = true // the journal has written everything
	clear(store.entries)
	store.unavailable.Store(false)
	w.Internals().Check()
	require.False(t, *k.Internals().Ready, "the node does not write its data again")
}

// The store loses its data while a session is moving to another node, being adopted, or handing on
// its messages after its end. If the session stays, the store must have all of it.
func TestSessionThatIsMovingIsWrittenAgain(t *testing.T) {
	for _, p := range []engine.Phase{engine.PhaseOwned, engine.PhaseTransferring, engine.PhaseRestoring, engine.PhaseEnded} {
		t.Run(p.String(), func(t *testing.T) {
			n := mirrorNode(t, new(emptyStore), 0)
			j := n.SharedWriter()
			s := n.b.Internals().NewSession("x")
			*s.Internals().Phase, *s.Internals().Durable, *s.Internals().Expiry, *s.Internals().DisconnectedAt = p, p != engine.PhaseRestoring, 60, n.b.Now()
			s.Queue().Resume(core.Entry{Seq: 1, QoS: 1, Msg: &core.Message{TopicName: "t"}})
			n.b.Sessions().Internals().Put(s)
			_, err := n.RewriteSessions(t.Context())
			require.NoError(t, err)
			if p == engine.PhaseRestoring {
				s.FinishRestore()
				s.Internals().StopExpiry()
			}
			var keys []string
			for _, u := range j.Writer.Internals().Units {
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
		n := mirrorNode(t, store, 0)
		j := n.SharedWriter()
		const sessions, size = 200, 1 << 20
		m := &core.Message{TopicName: "t", Payload: make([]byte, size)}
		for i := range sessions {
			s := n.b.Internals().NewSession(strconv.Itoa(i))
			*s.Internals().Durable, *s.Internals().Expiry = true, 60
			s.Queue().Resume(core.Entry{Seq: 1, QoS: 1, Msg: m})
			n.b.Sessions().Internals().Put(s)
		}
		var wg sync.WaitGroup
		wg.Go(func() { j.Run(n.Context()) })
		wg.Go(func() { _, _ = n.RewriteSessions(n.Context()) })
		defer wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		written := func() (waiting int, all uint64) {
			time.Sleep(time.Minute)
			j.Writer.Internals().Mu.Lock()
			defer j.Writer.Internals().Mu.Unlock()
			return j.Writer.Internals().Bytes, j.Writer.Internals().Last
		}
		waiting, _ := written()
		require.LessOrEqual(t, waiting, kv.MaxPendingBytes+2*size)
		store.unavailable.Store(false)
		waiting, all := written()
		require.Zero(t, waiting)
		require.GreaterOrEqual(t, all, uint64(sessions))
	})
}

func noSessions(context.Context) (int, error) { return 0, nil }

// emptyStore is a shared Storage that stores nothing.
type emptyStore struct {
	acceptingStore
	unavailable atomic.Bool
}

func (s *emptyStore) err() error {
	if s.unavailable.Load() {
		return errors.New("no connection")
	}
	return nil
}

func (s *emptyStore) CommitFenced(context.Context, []kv.Op, map[string]kv.Fence) ([]string, error) {
	return nil, s.err()
}

func (s *emptyStore) Scan(context.Context, string, []byte, func(key, value []byte) error) error {
	return s.err()
}

// mirrorNode returns a node with a number of bans that is the keeper.
func mirrorNode(t testing.TB, store kv.FencedStorage, bans int) *clusterNode {
	n := newBareNode(t).n
	useSharedWriter(n, kv.NewFencedWriter(store, n.Log(), nil, func([][]byte, *ack.Pending) {}))
	*n.Mirror().Internals().Fence = kv.Fence{Epoch: 1, Step: 1}
	for i := range bans {
		n.b.BanList().Put(admission.Ban{ClientID: strconv.Itoa(i)})
	}
	return n
}

// BenchmarkKeeperLevel measures how long it takes to compare the store with the replicated state
// and to correct it.
func BenchmarkKeeperLevel(b *testing.B) {
	for _, bans := range []int{1000, 10_000, 100_000} {
		b.Run(strconv.Itoa(bans), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				k := mirrorNode(b, new(emptyStore), bans).Mirror()
				b.StartTimer()
				require.NoError(b, k.Internals().Resync(b.Context()))
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(bans), "ns/ban")
		})
	}
}

func TestKeeperLevelGrowsWithWhatThereIs(t *testing.T) {
	growth.Linear(t, 400, func(bans int) func() {
		k := mirrorNode(t, new(emptyStore), bans).Mirror()
		return func() {
			require.NoError(t, k.Internals().Resync(t.Context()))
			require.Len(t, (*k.Internals().Log).Writer.Internals().Units, bans)
		}
	})
}

// While the store fails, the keeper's pending changes have a limited size. When the store works
// again, it gets all of them.
func TestKeeperWritesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := new(emptyStore)
		store.unavailable.Store(true)
		k := mirrorNode(t, store, 3).Mirror()
		j := *k.Internals().Log
		var cancel context.CancelFunc
		*k.Internals().N.Internals().Context, cancel = context.WithCancel(t.Context())
		*k.Internals().Ready = true
		done := make(chan struct{}, 2)
		go func() { j.Run(k.Internals().N.Context()); done <- struct{}{} }()
		go func() { k.Internals().Run(); done <- struct{}{} }()
		defer func() { cancel(); <-done; <-done }()
		for i := range 300 {
			k.Apply(func() []kv.Op {
				return []kv.Op{{
					Space: kv.SpaceRetained, Key: []byte(strconv.Itoa(i)),
					Value: make([]byte, 1<<20),
				}}
			})
			time.Sleep(time.Second)
			j.Writer.Internals().Mu.Lock()
			require.LessOrEqual(t, j.Writer.Internals().Bytes, kv.MaxPendingBytes+2<<20)
			j.Writer.Internals().Mu.Unlock()
		}
		k.Internals().Mu.Lock()
		require.False(t, *k.Internals().Ready)
		require.Positive(t, k.Internals().Missed)
		k.Internals().Mu.Unlock()
		store.unavailable.Store(false)
		time.Sleep(10 * time.Second)
		k.Internals().Mu.Lock()
		require.True(t, *k.Internals().Ready)
		k.Internals().Mu.Unlock()
	})
}
