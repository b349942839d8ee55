package engine

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// noted returns a session of this node in a cluster whose nodes share a store.
func noted(t *testing.T, a *agreed) *session {
	t.Helper()
	s := a.n.b.newSession("x")
	s.fence = Fence{Epoch: 4, Step: 2}
	a.Facts().Owners["x"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 9, Settled: 4, Since: 2}
	a.KeepForTest("x").Expiry = 60
	return s
}

func entryFrom(publisher string, seq, at uint64) *core.Entry {
	return &core.Entry{Seq: seq, Fresh: true, Msg: &core.Message{
		Publisher: publisher,
		Origin:    &core.Origin{PacketID: 7, At: at},
	}}
}

func (a *agreed) apply(node string, notes ...[]byte) any {
	cmd := fsm.NotesCommand()
	for _, note := range notes {
		cmd = append(cmd, note...)
	}
	return (*stateMachine)(a.n).Apply(1, node, cmd)
}

// heldStore is a store that accepts all operations, except those for the Spaces in stale.
type heldStore struct {
	FencedStorage
	stale []string
}

func (h *heldStore) CommitFenced(context.Context, []Op, map[string]Fence) ([]string, error) {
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
	j := newFencedWriter(store, newAgreed(t).n.b.log, nil, nil)
	var agreed []*pending
	var noted [][]byte
	j.proposeDedup = func(notes [][]byte, wait *pending) {
		wait.add()
		agreed, noted = append(agreed, wait), append(noted, notes...)
	}
	j.stale = func(_ []staleSpace, done func(packets.ReasonCode)) { done(packets.Success) }
	results := make(chan packets.ReasonCode, 3)
	wait := func() {
		a := newPending(func(c packets.ReasonCode) { results <- c })
		j.await(a)
		a.finish(packets.Success)
	}
	wait()
	require.Equal(t, packets.Success, <-results, "there is nothing to wait for")

	j.write("session/x", Fence{Epoch: 1}, []byte("old"))
	j.write("session/x", Fence{Epoch: 2}, []byte("note"), Op{Space: "session/x", Key: []byte("q")})
	wait()
	require.False(t, j.commit(t.Context()))
	require.Equal(t, [][]byte{[]byte("note")}, noted,
		"what was written before the session came here the last time is void")
	wait()
	require.False(t, j.commit(t.Context()))
	require.Empty(t, results)
	agreed[0].finish(packets.Success)
	require.Equal(t, packets.Success, <-results)
	require.Equal(t, packets.Success, <-results)

	store.stale = []string{"session/x"}
	j.write("session/x", Fence{Epoch: 2}, []byte("refused"),
		Op{Space: "session/x", Key: []byte("q")})
	wait()
	require.False(t, j.commit(t.Context()))
	require.Equal(t, packets.Success, <-results)
	require.Len(t, noted, 1)

	store.stale = nil
	j.write("session/x", Fence{Epoch: 3}, []byte("fails"))
	wait()
	require.False(t, j.commit(t.Context()))
	agreed[1].finish(packets.ServerUnavailable)
	require.Equal(t, packets.ServerUnavailable, <-results)
}

// A node that is cut off from the others may have lost a session without knowing it. The store then
// refuses the session's messages. Whoever waits for them later must not take them for stored.
func TestStoreWaitsForTheReasonOfARefusal(t *testing.T) {
	store := &heldStore{stale: []string{"session/x"}}
	j := newFencedWriter(store, newAgreed(t).n.b.log, nil, nil)
	var found func(packets.ReasonCode)
	j.stale = func(_ []staleSpace, done func(packets.ReasonCode)) { found = done }
	results := make(chan packets.ReasonCode, 3)
	later := func(enqueue func(*pending)) {
		a := newPending(func(c packets.ReasonCode) { results <- c })
		enqueue(a)
		require.False(t, j.commit(t.Context()))
	}
	j.write("session/x", Fence{Epoch: 1}, []byte("refused"))
	require.False(t, j.commit(t.Context()))
	later(j.enqueue)
	later(func(a *pending) { j.await(a); a.finish(packets.Success) })
	require.Empty(t, results)
	found(packets.ServerUnavailable)
	require.Equal(t, packets.ServerUnavailable, <-results)
	require.Equal(t, packets.ServerUnavailable, <-results)
	later(j.enqueue)
	require.Equal(t, packets.Success, <-results)
}

// A message that arrives while its session is being adopted is written when the adoption ends.
// Whoever waits for it waits until the store has it.
func TestStoreWaitsForTheEndOfAnAdoption(t *testing.T) {
	a := newAgreed(t)
	j := newFencedWriter(new(heldStore), a.n.b.log, nil, nil)
	shareLog(a.n, j)
	journal := a.n.b.journal
	results := make(chan packets.ReasonCode, 3)
	wait := func() *pending {
		w := newPending(func(c packets.ReasonCode) { results <- c })
		return w
	}
	a.n.logStore.park()
	for _, await := range []func(*pending, Durability){journal.await, journal.awaitDespiteFailure} {
		w := wait()
		await(w, DurabilityQuorum)
		w.finish(packets.Success)
	}
	journal.enqueue(wait(), DurabilityQuorum)
	require.False(t, j.commit(t.Context()))
	j.write("session/x", Fence{Epoch: 1}, nil, Op{Space: "session/x", Key: []byte("q")})
	a.n.logStore.unpark()
	a.n.logStore.propose()
	require.Empty(t, results)
	require.False(t, j.commit(t.Context()))
	for range 3 {
		require.Equal(t, packets.Success, <-results)
	}
}

// A queued message from a publisher that may repeat it stays marked as such. The mark is written
// again when the session moves.
func TestEntryStaysFresh(t *testing.T) {
	a := newAgreed(t)
	s := a.n.b.newSession("x")
	s.queue.Push(*entryFrom("pub", 0, 10))
	s.queue.Entries(func(e *core.Entry) { require.True(t, e.Fresh) })
}

// With a shared store, a QoS 2 message is sent to its subscriber only after the store has it and
// all nodes know that. This also applies to messages without an Origin.
func TestQoS2WaitsForTheCluster(t *testing.T) {
	a := newAgreed(t)
	j := newFencedWriter(new(heldStore), a.n.b.log, nil, nil)
	shareLog(a.n, j)
	s := noted(t, a)
	s.expiry, s.durable = 60, true
	last := func() []byte { return j.units[len(j.units)-1].dedupRecord }
	e := core.Entry{Seq: 1, QoS: 1, Msg: new(core.Message)}
	(*sessionLog)(s).Enqueued(&e)
	require.Empty(t, last())
	e.QoS = 2
	(*sessionLog)(s).Enqueued(&e)
	require.Equal(t, s.dedupRecordFor(&e), last())
	require.NotEmpty(t, last())
	(*sessionLog)(s).Sent(&e)
	require.Empty(t, last())
	(*sessionLog)(s).PubRecReceived(&e)
	require.Equal(t, fsm.NoteHere(), last())
	require.Nil(t, a.apply("self", last(), s.dedupRecordFor(entryFrom("pub", 3, 10))))
	require.Equal(t, uint64(3), a.Facts().Sessions["x"].Noted)
}

// When a session moves, the command for the move contains the number of the last message that the
// old home has handed over, also if the messages themselves are in a shared store.
func TestMoveTellsHowFarTheSessionHadCome(t *testing.T) {
	n := newSending(t, "x")
	var proposed [][]byte
	n.replicator = proposing{n.replicator.(idle), &proposed}
	shareStore(n.clusterNode)
	old := n.member("m", "t")
	for number := range uint64(3) {
		old.queue.Push(core.Entry{Msg: &core.Message{
			ID:        msgID{Origin: 1, Number: number},
			TopicName: "t", QoS: 1,
		}, QoS: 1})
	}
	b, err := old.encodeTransfer(1, 0)
	require.NoError(t, err)
	whole, err := record.Open(b)
	require.NoError(t, err)
	require.Equal(t, answerSession, whole.Byte())
	whole.Uint()
	s := n.b.newSession("m")
	s.enter(phaseFetching)
	s.collected = []collected{{Entry: core.Entry{Msg: &core.Message{
		ID:        msgID{Origin: 1, Number: 9},
		TopicName: "t", QoS: 1,
	}, QoS: 1}}}
	require.NoError(t, n.finishFetch(s, whole))
	require.Equal(t, 4, s.queue.Len())
	require.ErrorIs(t, n.placement.commitMove(t.Context(), s,
		fsm.Move{
			Claimed: fsm.Claimed{Epoch: 9, Home: "x"}, ClientID: "m", What: fsm.Whole,
			Expiry: 60,
		}), errSuperseded)
	require.Len(t, proposed, 1)
	want := fsm.Move{
		ClientID: "m", Claimed: fsm.Claimed{Epoch: 9, Home: "x"}, What: fsm.Whole, Expiry: 60,
		From: 3,
	}
	require.Equal(t, want.Command(), proposed[0])
}

// A node may be the only one that knows which messages a session has received. When the session
// moves to another node, the node hands over this knowledge and deletes its own copy. If the
// session comes back, it brings the current knowledge with it.
func TestHomeForgetsWhatItHandedOver(t *testing.T) {
	a := newAgreed(t)
	a.n.up.Store(true)
	s := a.n.b.newSession("x")
	a.n.b.sessions.put(s)
	h := dedup.Recipient{Kind: dedup.Session, Name: "x"}
	o := &core.Origin{PacketID: 7, At: 10}
	require.True(t, a.Delivered.Take("pub", o, h, false))
	a.n.dropTransferred("x")
	a.n.wg.Wait()
	require.False(t, a.Delivered.Has("pub", o, h))
}

// The notes of a session that has ended may still be on their way to the replicated log.
func TestNewSessionHasGreaterNumbersThanAnEndedOne(t *testing.T) {
	n := newSending(t)
	shareStore(n.clusterNode)
	old := n.b.newSession("m")
	old.queue.Skip(70_000)
	old.end()
	s, _, err := n.b.takeSession(t.Context(), "m", fsm.Creator{}, nil, true)
	require.NoError(t, err)
	require.GreaterOrEqual(t, s.queue.Last(), uint64(70_000))
	require.EqualValues(t, 1, core.IDOf(s.queue.Last()+1))
}

// The last session of the client was only in the store, and the replicated log has its notes.
func TestNewSessionHasGreaterNumbersThanTheNotes(t *testing.T) {
	n := newSending(t)
	shareStore(n.clusterNode)
	n.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 2}
	n.state.KeepForTest("m").Noted = 5
	s, _, err := n.b.takeSession(t.Context(), "m", fsm.Creator{}, nil, true)
	require.NoError(t, err)
	require.GreaterOrEqual(t, s.queue.Last(), uint64(5))
}
