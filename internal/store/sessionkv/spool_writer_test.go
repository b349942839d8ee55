package sessionkv

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// mapStore is a Storage for one goroutine. during, unless it is nil, is called in each Commit, and
// may make it fail.
type mapStore struct {
	spaces map[string]map[string][]byte
	during func() error
}

func (m *mapStore) Commit(_ context.Context, ops []kv.Op) error {
	if during := m.during; during != nil {
		m.during = nil
		if err := during(); err != nil {
			return err
		}
	}
	for _, op := range ops {
		if m.spaces[op.Space] == nil || op.Key == nil {
			m.spaces[op.Space] = make(map[string][]byte)
		}
		delete(m.spaces[op.Space], string(op.Key))
		if op.Value != nil {
			m.spaces[op.Space][string(op.Key)] = bytes.Clone(op.Value)
		}
	}
	return nil
}

func (m *mapStore) Scan(_ context.Context, space string, from []byte, fn func(k, v []byte) error) error {
	for _, key := range slices.Sorted(maps.Keys(m.spaces[space])) {
		if key >= string(from) {
			if err := fn([]byte(key), m.spaces[space][key]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (*mapStore) Close() error { return nil }

// quietNode ignores what a State tells about sessions.
type quietNode struct{ fsm.Node }

func (quietNode) ClientClaimed(string, string, bool)  {}
func (quietNode) SessionMoved(string, string, string) {}
func (quietNode) SessionLacks(string, uint64)         {}

const owner = "node"

var clients = []string{"a", "b", "c"}

// twins are a State with a Spool, and one without that gets the same commands.
type twins struct {
	t            *testing.T
	rng          *rand.Rand
	plain, state *fsm.State
	store        *mapStore
	w            *Spool
	damage       error
	snapshot     []byte   // the last one that was stored
	log          [][]byte // the commands since
	last         map[string]uint64
	messages     uint64
}

func newTwins(t *testing.T, seed uint64) *twins {
	t.Helper()
	x := &twins{
		t: t, rng: rand.New(rand.NewPCG(seed, 0)), plain: fsm.New(quietNode{}),
		store: &mapStore{spaces: map[string]map[string][]byte{}}, last: map[string]uint64{},
	}
	x.restart()
	for _, id := range clients {
		x.apply((&fsm.Claim{ClientID: id}).Command())
		x.apply((&fsm.Move{ClientID: id, Claimed: x.claimed(id), What: fsm.None, Expiry: 9}).Command())
	}
	return x
}

func (x *twins) claimed(id string) fsm.Claimed {
	return fsm.Claimed{Epoch: x.plain.Placement(id).Epoch, Owner: x.plain.Placement(id).Owner}
}

// restart replaces the State by one from the last snapshot and the commands since.
func (x *twins) restart() {
	x.state = fsm.New(quietNode{})
	var err error
	x.w, err = NewSpool(x.t.Context(), SpoolConfig{
		State: x.state, Store: x.store, RoundBytes: 1, Logger: slog.New(slog.DiscardHandler),
		Serving: func() bool { return false },
		Damaged: func(err error) { x.damage = err },
	})
	require.NoError(x.t, err)
	if x.snapshot != nil {
		r := bufio.NewReader(bytes.NewReader(x.snapshot))
		x.w.BeforeRestore(r)
		require.NoError(x.t, x.state.Restore(r, nil))
	}
	for _, cmd := range x.log {
		x.state.Apply(1, owner, cmd)
	}
}

func (x *twins) apply(cmd []byte) {
	x.log = append(x.log, cmd)
	require.Equal(x.t, x.plain.Apply(1, owner, cmd), x.state.Apply(1, owner, cmd))
}

func queueOf(t *testing.T, s *fsm.State, id string) (entries []session.Entry) {
	t.Helper()
	require.NoError(t, s.EachEntry(owner, id, fsm.Range{From: 1, Through: math.MaxUint64},
		func(e session.Entry) bool {
			entries = append(entries, e)
			return true
		}))
	return entries
}

func (x *twins) newEntry(id string, m *session.Message) session.Entry {
	x.last[id] += 1 + uint64(x.rng.IntN(5)/4)
	return session.Entry{Msg: m, Seq: x.last[id], QoS: 1, Share: []string{"", "g"}[x.rng.IntN(2)]}
}

func (x *twins) newMessage() *session.Message {
	x.messages++
	return &session.Message{
		ID: session.ID{Origin: 7, Number: x.messages / 2}, TopicName: "t", QoS: 1,
		Payload: fmt.Appendf(nil, "%*d", x.rng.IntN(2*ShareFrom), x.messages),
	}
}

// publish adds messages, each to some of the sessions.
func (x *twins) publish() {
	var enc fsm.Encoder
	for range 1 + x.rng.IntN(8) {
		m := x.newMessage()
		for _, id := range clients[x.rng.IntN(len(clients)):] {
			enc.Add(&fsm.Changes{
				ClientID: id, Epoch: x.claimed(id).Epoch, Entries: []session.Entry{x.newEntry(id, m)},
			})
		}
	}
	x.apply(enc.Take())
}

// change applies a random command of those that touch the entries of a session.
func (x *twins) change() {
	id := clients[x.rng.IntN(len(clients))]
	queue := queueOf(x.t, x.plain, id)
	if len(queue) == 0 {
		return
	}
	front := func() int { return x.rng.IntN(min(6, len(queue))) }
	anywhere := func() uint64 { return queue[x.rng.IntN(len(queue))].Seq }
	c := fsm.Changes{ClientID: id, Epoch: x.claimed(id).Epoch}
	switch n := x.rng.IntN(20); {
	case n < 10:
		sent := front()
		c.Sent = queue[sent].Seq
		for _, e := range queue[:x.rng.IntN(sent+2)] {
			c.Ended = append(c.Ended, e.Seq)
		}
	case n < 12:
		c.Odd = []fsm.Odd{{Seq: anywhere(), PacketID: 7}}
	case n < 14:
		c.Ended = []uint64{anywhere(), anywhere()}
	case n < 15:
		c.Sent = queue[front()].Seq
		c.Odd = []fsm.Odd{{Seq: queue[front()].Seq}}
	case n < 17:
		c.Meta = &fsm.Meta{Expiry: 9, DisconnectedAt: x.rng.Int64N(2)}
	case n < 18:
		from := front()
		to := len(queue) - 1 - x.rng.IntN(min(4, len(queue)-from))
		c.Forget = true
		c.Keep = fsm.Range{From: queue[from].Seq, Through: queue[to].Seq}
		c.Entries = slices.Concat(queue[:from], queue[to+1:])
		defer func() { require.Equal(x.t, queue, queueOf(x.t, x.plain, id)) }()
	case n < 19:
		x.last[id] = queue[len(queue)-1-front()].Seq
		move := fsm.Move{ClientID: id, Claimed: x.claimed(id), Expiry: 9, From: x.last[id]}
		move.Tail = []session.Entry{x.newEntry(id, x.newMessage())}
		x.apply(move.Command())
		return
	default:
		c.Forget = x.rng.IntN(4) == 0
	}
	var enc fsm.Encoder
	enc.Add(&c)
	x.apply(enc.Take())
}

func (x *twins) takeSnapshot() {
	var b bytes.Buffer
	x.w.BeforeSnapshot()
	require.NoError(x.t, x.state.Snapshot(nil)(&b))
	x.snapshot = b.Bytes()
	x.log = nil
	x.w.SnapshotStored()
}

// expand replaces the snapshot by the one that another node would get.
func (x *twins) expand() error {
	growth, write := x.w.ExpandSnapshot(bufio.NewReader(bytes.NewReader(x.snapshot)))
	if write == nil {
		return nil
	}
	var b bytes.Buffer
	if err := write(&b); err != nil {
		return err
	}
	require.EqualValues(x.t, b.Len()-len(x.snapshot), growth)
	x.snapshot = b.Bytes()
	return nil
}

func (x *twins) step() {
	x.w.retryAt = time.Time{}
	switch n := x.rng.IntN(40); {
	case n < 10:
		x.publish()
	case n < 22:
		x.change()
	case n < 28:
		x.w.round()
	case n < 32: // something happens while the disk writes
		x.store.during = func() error {
			x.change()
			if x.rng.IntN(2) == 0 {
				x.takeSnapshot()
			}
			return []error{nil, nil, io.ErrShortWrite}[x.rng.IntN(3)]
		}
		x.w.round()
		x.store.during = nil
	case n < 35:
		x.takeSnapshot()
	case n < 38:
		x.w.sweepSome()
	case n < 39:
		x.restart()
	default:
		require.NoError(x.t, x.expand())
		x.restart()
	}
}

// requireSummary checks what a successor would restore of a session against its queue.
func (x *twins) requireSummary(id string, queue []session.Entry) {
	in := x.state.Stored(owner, id)
	require.NoError(x.t, x.state.ReadBacklog(owner, in, false))
	var inMemory []session.Entry
	var want session.Paged
	for _, e := range queue {
		if in.Paged != nil && in.Paged.From <= e.Seq && e.Seq <= in.Paged.Through {
			require.Equal(x.t, session.Queued, e.State)
			want.Add(&e, e.Msg.Cost())
		} else {
			inMemory = append(inMemory, e)
		}
	}
	got := slices.DeleteFunc(slices.Clone(in.Stored.Entries), func(e session.Entry) bool {
		return e.State == session.Done
	})
	require.Len(x.t, got, len(inMemory))
	if in.Paged != nil {
		require.Equal(x.t, want.Size, in.Paged.Size)
		require.Equal(x.t, want.Groups["g"], in.Paged.Groups["g"])
	}
}

// Whatever is on the disk, and whenever the node restarts, its queues are those of a node that has
// everything in memory. In the end nothing is left on the disk.
func TestSpoolChangesTheEffectOfNoCommand(t *testing.T) {
	written := 0
	for seed := range longtest.Or(t, uint64(4), 30) {
		x := newTwins(t, seed)
		for range 200 {
			x.step()
			id := clients[x.rng.IntN(len(clients))]
			queue := queueOf(t, x.plain, id)
			require.Equal(t, queue, queueOf(t, x.state, id), "seed %d", seed)
			x.requireSummary(id, queue)
			written = max(written, len(x.store.spaces[spaceShared]))
		}
		require.NoError(t, x.damage)
		for _, id := range clients {
			x.apply(fsm.ReleaseCommand(id, x.claimed(id).Epoch))
		}
		x.w.retryAt = time.Time{}
		x.takeSnapshot()
		x.w.sweepSome()
		bytes, _ := x.state.SpooledBytes()
		require.Zero(t, bytes)
		for _, space := range []string{spaceRuns, spaceShared, spaceCounts} {
			require.Empty(t, x.store.spaces[space], "seed %d", seed)
		}
	}
	require.Greater(t, written, 10)
}

func TestEveryMissingRecordIsNoticed(t *testing.T) {
	x := newTwins(t, 1)
	for range 4 {
		x.publish()
		x.w.round()
	}
	x.takeSnapshot()
	local := x.snapshot
	for _, space := range []string{spaceRuns, spaceShared} {
		records := x.store.spaces[space]
		require.NotEmpty(t, records)
		for key, value := range maps.Clone(records) {
			delete(records, key)
			x.snapshot = local
			x.damage = nil
			x.restart()
			require.ErrorIs(t, x.expand(), fsm.ErrSpool)
			require.ErrorContains(t, x.damage, "missing")
			records[key] = value
		}
	}
}

// A record that is deleted under a reader is no damage if the State has ceased to need it.
func TestOldSnapshotIsNoDamage(t *testing.T) {
	x := newTwins(t, 1)
	for range 2 {
		x.publish()
		x.w.round()
	}
	x.takeSnapshot()
	old := x.snapshot
	x.apply(fsm.ReleaseCommand("c", x.claimed("c").Epoch))
	x.takeSnapshot()
	_, write := x.w.ExpandSnapshot(bufio.NewReader(bytes.NewReader(old)))
	x.w.sweepSome()
	require.NoError(t, write(io.Discard), "nothing is deleted while a snapshot is being sent")
	x.w.sweepSome()
	x.snapshot = old
	require.ErrorIs(t, x.expand(), fsm.ErrSpool)
	require.NoError(t, x.damage)
}

// The next start must not read a backlog that has arrived long before.
func TestSnapshotFollowsWhenABacklogIsNoLongerReroutable(t *testing.T) {
	x := newTwins(t, 1)
	m := x.newMessage()
	m.Payload = make([]byte, 2*DefaultRoundBytes)
	var enc fsm.Encoder
	enc.Add(&fsm.Changes{
		ClientID: "a", Epoch: x.claimed("a").Epoch, Entries: []session.Entry{x.newEntry("a", m)},
	})
	x.apply(enc.Take())
	x.publish() // the entries of a connected client are written in the second round
	x.w.round()
	x.publish()
	x.w.round()
	x.takeSnapshot()
	for range 2 {
		for served := tick; served <= 2*pacePeriod; served += tick {
			require.False(t, x.w.WantsSnapshot())
			x.w.passTime(served)
		}
		require.True(t, x.w.WantsSnapshot())
		x.takeSnapshot()
		require.False(t, x.w.WantsSnapshot())
		x.restart()
		x.takeSnapshot()
	}
}
