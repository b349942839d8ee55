package node

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// noted returns a session of this node in a cluster whose nodes share a store.
func noted(t *testing.T, a *agreed) *engine.Session {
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

func (a *agreed) apply(node string, notes ...[]byte) any {
	cmd := fsm.DedupRecordsCommand()
	for _, note := range notes {
		cmd = append(cmd, note...)
	}
	return (*stateMachine)(a.n).Apply(1, node, cmd)
}

// heldStore is a store that accepts all operations, except those for the Spaces in stale.
type heldStore struct {
	kv.FencedStorage
	stale []string
}

func (h *heldStore) CommitFenced(context.Context, []kv.Op, map[string]kv.Fence) ([]string, error) {
	return h.stale, nil
}

func (*heldStore) Scan(context.Context, string, []byte, func(key, value []byte) error) error {
	return nil
}

func (*heldStore) Spaces(context.Context, string, func(space string) error) error { return nil }

// A write to the shared store may be followed by a note in the replicated log. Whoever waits for
// the store also waits for this note, even if nothing else has to be stored.
func TestStoreWaitsForNotes(t *testing.T) {
	store := new(heldStore)
	j := kv.NewFencedWriter(store, newAgreed(t).n.b.Internals().Log, nil, nil)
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
	store := &heldStore{stale: []string{"session/x"}}
	j := kv.NewFencedWriter(store, newAgreed(t).n.b.Internals().Log, nil, nil)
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
	a := newAgreed(t)
	j := kv.NewFencedWriter(new(heldStore), a.n.b.Internals().Log, nil, nil)
	shareLog(a.n, j)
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
	a := newAgreed(t)
	s := a.n.b.Internals().NewSession("x")
	s.Queue().Push(*entryFrom("pub", 0, 10))
	s.Queue().Entries(func(e *core.Entry) { require.True(t, e.Fresh) })
}

// With a shared store, a QoS 2 message is sent to its subscriber only after the store has it and
// all nodes know that. This also applies to messages without an Origin.
func TestQoS2WaitsForTheCluster(t *testing.T) {
	a := newAgreed(t)
	j := kv.NewFencedWriter(new(heldStore), a.n.b.Internals().Log, nil, nil)
	shareLog(a.n, j)
	s := noted(t, a)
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
	n := newSending(t, "x")
	var proposed [][]byte
	*n.Member.Internals().Replicator = proposing{n.Replicator().(idle), &proposed}
	shareStore(n.clusterNode)
	old := n.member("m", "t")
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
	a := newAgreed(t)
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
	n := newSending(t)
	shareStore(n.clusterNode)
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
	n := newSending(t)
	shareStore(n.clusterNode)
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 2}
	n.State().StoreForTest("m").Recorded = 5
	s, _, err := n.b.Internals().TakeSession(t.Context(), "m", fsm.Creator{}, nil, true)
	require.NoError(t, err)
	require.GreaterOrEqual(t, s.Queue().Last(), uint64(5))
}
