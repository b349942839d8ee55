package node

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/node/replication"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// TestReplicationWaitsForDisks checks that a change with the durability fsync waits until it and
// all earlier changes are on disk, and that other changes do not wait.
func TestReplicationWaitsForDisks(t *testing.T) {
	a := newBareNode(t)
	p := proposalRecorder{made: new([]proposal)}
	a.n.useCluster(p)
	r := a.n.logStore
	s := a.n.newSession("client")
	makePersistent(s)
	change := func() {
		lockSession(s)
		defer unlockSession(s)
		r.Meta(s)
	}
	wait := func(d ack.Durability) *packets.ReasonCode {
		code := new(packets.ReasonCode)
		*code = 0xff
		w := ack.NewPending(func(c packets.ReasonCode) { *code = c })
		a.n.b.Internals().Journal.Await(w, d)
		w.Finish(packets.Success)
		return code
	}
	propose := func(stable ...bool) (list []proposal) {
		t.Helper()
		r.Internals().Propose()
		list = *p.made
		*p.made = nil
		require.Len(t, list, len(stable))
		for i, want := range stable {
			require.Equal(t, want, list[i].stable)
		}
		return list
	}
	const pending = packets.ReasonCode(0xff)

	require.Equal(t, packets.Success, *wait(ack.DurabilityFsync), "nothing has changed")
	change()
	memory, quorum := wait(ack.DurabilityMemory), wait(ack.DurabilityQuorum)
	require.Equal(t, packets.Success, *memory)
	first := propose(false)
	joined, fsync := wait(ack.DurabilityQuorum), wait(ack.DurabilityFsync)
	require.Equal(t, pending, *quorum)
	first[0].done(nil, nil)
	require.Equal(t, packets.Success, *quorum)
	require.Equal(t, packets.Success, *joined)
	require.Equal(t, pending, *fsync, "it is not on the disks")
	second := propose(true)
	second[0].done(nil, nil)
	require.Equal(t, packets.Success, *fsync)
	require.Equal(t, packets.Success, *wait(ack.DurabilityFsync), "it is on the disks")
	propose()

	change()
	quorum, fsync = wait(ack.DurabilityQuorum), wait(ack.DurabilityFsync)
	third := propose(true)
	joined = wait(ack.DurabilityFsync)
	third[0].done(nil, errors.New("broken"))
	for _, code := range []*packets.ReasonCode{quorum, fsync, joined} {
		require.Equal(t, packets.ImplementationSpecificError, *code)
	}
	require.Equal(t, pending, *wait(ack.DurabilityFsync),
		"it has failed, and nothing is known of the disks")
}

// Large messages for one session that arrive together are replicated one after another. Their
// publishers wait until all of them are. A Replicator would refuse them together, again and again.
func TestLargeMessagesAreReplicatedInTurn(t *testing.T) {
	n := newBareNode(t).n
	c := deferredCluster{commands: new([][]byte), done: new([]func(any, error))}
	n.useCluster(c)
	n.State().Facts().Placements["s"] = &fsm.Placement{Node: "self", Owner: "self"}
	s := n.newSession("s")
	r := n.logStore
	makePersistent(s)
	s.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 2})
	r.Meta(s)
	payload := make([]byte, 20<<20)
	for range 3 {
		s.Queue().PushUnlimited(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t", Payload: payload}})
	}
	acknowledged := false
	wait := ack.NewPending(func(packets.ReasonCode) { acknowledged = true })
	r.Await(wait, ack.DurabilityQuorum)
	wait.Finish(packets.Success)
	for i := range 3 {
		require.False(t, acknowledged)
		r.Internals().Propose()
		require.Less(t, c.apply(n), replication.MaxUnreplicatedBytes)
		require.Len(t, n.State().Stored("self", "s").Stored.Entries, i+1)
	}
	require.True(t, acknowledged)
	require.Zero(t, r.Internals().Bytes.Load())
}

// A large message for many sessions is replicated once, and not once for each of them. So are many
// messages that are large together.
func TestLargeMessagesForManySessionsAreReplicatedOnce(t *testing.T) {
	for _, messages := range []int{1, 20} {
		n := newBareNode(t).n
		c := deferredCluster{commands: new([][]byte), done: new([]func(any, error))}
		n.useCluster(c)
		const sessions, size = 30, 3 << 20
		payload := make([]byte, size/messages)
		var list []*core.Message
		for i := range messages {
			list = append(list, &core.Message{ID: engine.MsgID{Number: uint64(i)}, Payload: payload})
		}
		r := n.logStore
		for i := range sessions {
			id := fmt.Sprint(i)
			n.State().Facts().Placements[id] = &fsm.Placement{Node: "self", Owner: "self"}
			s := n.newSession(id)
			makePersistent(s)
			r.Meta(s)
			for _, m := range list {
				s.Queue().PushUnlimited(core.Entry{QoS: 1, Msg: m})
			}
		}
		replicated := 0
		for r.Internals().Bytes.Load() > 0 {
			r.Internals().Propose()
			replicated += c.apply(n)
		}
		require.Less(t, replicated, 2*size)
		for i := range sessions {
			require.Len(t, n.State().Stored("self", fmt.Sprint(i)).Stored.Entries, messages)
		}
	}
}

// Messages that are held behind retained ones, or are being redelivered, stay reserved while later
// ones are sent. The commands for the later ones do not name them again and again.
func TestReservedEntriesAreNotRepeatedInEachCommand(t *testing.T) {
	n := newBareNode(t).n
	c := deferredCluster{commands: new([][]byte), done: new([]func(any, error))}
	n.useCluster(c)
	n.State().Facts().Placements["s"] = &fsm.Placement{Node: "self", Owner: "self"}
	s := n.newSession("s")
	makePersistent(s)
	n.logStore.Meta(s)
	q := s.Queue()
	q.Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 100})
	push := func() { q.PushUnlimited(core.Entry{QoS: 1, Msg: &core.Message{TopicName: "t"}}) }
	replicate := func() int {
		n.logStore.Internals().Propose()
		return c.apply(n)
	}
	const reserved = 1000
	for range reserved {
		push()
		q.ReserveLast()
	}
	replicate()
	out := outbox.Buffer{Pool: n.b.Internals().Pool}
	for range 3 {
		push()
		q.SendQueued(&out, 0)
		require.Less(t, replicate(), 100)
	}
	entries := n.State().Stored("self", "s").Stored.Entries
	require.Len(t, entries, reserved+3)
	for i, e := range entries {
		require.Equal(t, i >= reserved, e.State == core.Sent, "entry %d", i)
	}
}

// rejectingCluster is a cluster whose commands fail with an error while it is set.
type rejectingCluster struct {
	stubCluster
	err      *atomic.Pointer[error]
	accepted *atomic.Int32
}

func (c rejectingCluster) ProposeAsync(_ []byte, done func(any, error)) {
	if err := c.err.Load(); err != nil {
		go done(nil, fmt.Errorf("%w: %w", errs.ErrNotReplicated, *err))
		return
	}
	c.accepted.Add(1)
	go done(nil, nil)
}

// withRejection runs a test in virtual time, on a node whose commands fail with err.
func withRejection(t *testing.T, err error, test func(*testing.T, *testNode, rejectingCluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		c := rejectingCluster{n.stub(), new(atomic.Pointer[error]), new(atomic.Int32)}
		c.err.Store(&err)
		n.useCluster(c)
		defer n.cancelAndWait()
		test(t, n, c)
	})
}

// replicate starts to propose changes, and returns when those so far have their result.
func (s *testNode) replicate() {
	s.Member.Spawn(func() { s.logStore.Run(s.Context()) })
	synctest.Wait()
}

// Guarantee 2: a wait may start after the changes that it is for have failed. It ends only when
// they have been proposed again.
func TestWaitAfterARefusalLastsUntilTheRepetition(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *testNode, c rejectingCluster) {
		n.persistentSession("m")
		n.replicate()
		c.err.Store(nil)
		require.NoError(t, n.flushJournal(t.Context()))
		require.Equal(t, int32(1), c.accepted.Load())
	})
}

// Guarantee 2: the node is evicted before it can repeat the changes.
func TestWaitAfterARefusalFailsIfThereIsNoRepetition(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *testNode, c rejectingCluster) {
		m := n.persistentSession("m")
		n.replicate()
		c.err.Store(nil)
		time.AfterFunc(engine.StoreRetryInterval/2, func() {
			n.endTerm()
			m.Internals().Disown(engine.PhaseEvicted)
		})
		require.Error(t, n.flushJournal(t.Context()))
	})
}

// Guarantee 5: the node is evicted, and joins again, before it can repeat the changes. The earlier
// sessions do not keep the new ones from being replicated.
func TestReplicationGoesOnAfterARepetitionWasCancelled(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *testNode, c rejectingCluster) {
		old := n.persistentSession("old")
		n.replicate()
		c.err.Store(nil)
		n.endTerm()
		old.Internals().Disown(engine.PhaseEvicted)
		n.persistentSession("new")
		time.Sleep(5 * engine.StoreRetryInterval)
		require.NoError(t, n.flushJournal(t.Context()))
	})
}

// Guarantee 2: a wait for the next group of changes is also one for the group that is on its way.
func TestWaitForTheNextGroupFailsWithThePresentOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		n.cancel()
		r := n.logStore
		a := ack.NewPending(nil)
		n.persistentSession("m")
		g := r.Internals().Propose()
		r.Await(a, ack.DurabilityFsync)
		r.Internals().Done(g, errs.ErrNotReplicated)
		require.True(t, a.Result().IsError())
	})
}

// Guarantee 2: what a closed Replicator has refused is never replicated, so all later waits fail.
func TestWaitsFailAfterTheReplicatorWasClosed(t *testing.T) {
	for name, propose := range map[string]func(*testNode){
		"changes": func(n *testNode) { n.persistentSession("m") },
		"records": func(n *testNode) { n.proposeDedupRecords([][]byte{fsm.RecordOwner()}, ack.NewPending(nil)) },
	} {
		t.Run(name, func(t *testing.T) {
			withRejection(t, errs.ErrClosed, func(t *testing.T, n *testNode, _ rejectingCluster) {
				propose(n)
				n.replicate()
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				result := make(chan packets.ReasonCode)
				stored := ack.NewPending(func(c packets.ReasonCode) { result <- c })
				n.b.Internals().Journal.Enqueue(stored, ack.DurabilityQuorum)
				require.Equal(t, packets.ServerShuttingDown, <-result)
				n.cancel()
				synctest.Wait()
				var refusal *errs.Error
				require.ErrorAs(t, n.flushJournal(ctx), &refusal)
			})
		})
	}
}

// Other sessions do not wait for a repetition that cannot succeed.
func TestHopelessChangesDelayNobody(t *testing.T) {
	for name, c := range map[string]struct {
		err    error
		before func(*testNode)
	}{
		"too large": {errs.ErrCommandTooLarge, func(*testNode) {}},
		"session is lost": {errs.ErrNotReplicated, func(n *testNode) {
			n.persistentSession("lost").Internals().Disown(engine.PhaseEvicted)
		}},
		"node has joined again": {errs.ErrNotReplicated, func(n *testNode) {
			n.endTerm()
			n.persistentSession("new")
		}},
		"node was evicted": {errs.ErrNotReplicated, func(n *testNode) { n.endTerm() }},
	} {
		t.Run(name, func(t *testing.T) {
			withRejection(t, c.err, func(t *testing.T, n *testNode, _ rejectingCluster) {
				n.persistentSession("m")
				c.before(n)
				n.replicate()
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				require.NoError(t, n.flushJournal(ctx))
			})
		})
	}
}

// Changes that were on their way when the node was evicted do not delay its next sessions.
func TestCancelledChangesDelayNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		defer n.cancel()
		r := n.logStore
		n.persistentSession("m")
		g := r.Internals().Propose()
		n.endTerm()
		r.Internals().Done(g, errs.ErrNotReplicated)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.NoError(t, n.flushJournal(ctx))
	})
}

// countedWaits is an engine.Store that counts its waits, and ends only the first thousand.
type countedWaits struct {
	engine.Store
	waits *atomic.Int32
}

func (c countedWaits) Enqueue(a *ack.Pending, d ack.Durability) {
	if c.waits.Add(1) < 1000 {
		c.Store.Enqueue(a, d)
	}
}

// Guarantee 7: the other nodes have not heard of a message, although no change is waiting. The node
// redelivers the message when they have, and does not keep a core busy until then.
func TestMessageOfWhichOnlyThisNodeKnowsWaitsWithoutSpinning(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *testNode, c rejectingCluster) {
		c.err.Store(nil) // a refusal would cause a pause of its own
		waits := new(atomic.Int32)
		n.b.Internals().Journal.Store = countedWaits{n.b.Internals().Journal.Store, waits}
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self"}
		n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
		m := n.subscriber("m", testGroup)
		origin := &core.Origin{PacketID: 7, At: 3}
		n.State().Delivered.Take("pub", origin, dedup.GroupOf(testGroup), true)
		m.Queue().Push(core.Entry{
			QoS: 1, Share: testGroup, Fresh: true,
			Msg: &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: origin},
		})
		n.replicate()
		redeliverGroups(m)
		time.Sleep(time.Second)
		require.Less(t, waits.Load(), int32(100))
		require.Empty(t, n.takeBatches())
		n.State().Delivered.Agree("pub", origin, dedup.GroupOf(testGroup))
		time.Sleep(time.Second)
		require.Len(t, n.takeBatches(), 1)
	})
}

// [MQTT-4.1.0-2]: a session ends while the Replicator refuses commands, since too much is waiting.
// The replicated log must not keep the session for the client's next connection. But a late release
// must not delete a later session of the client.
func TestRefusedReleaseIsRepeated(t *testing.T) {
	ended := fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
	becomes := func(o fsm.Placement) func(*testNode) {
		return func(n *testNode) {
			n.Member.Internals().Terms.Internals().Proposing.Lock() // Facts has no lock, and a repetition reads under this one
			defer n.Member.Internals().Terms.Internals().Proposing.Unlock()
			n.State().Facts().Placements["m"] = &o
		}
	}
	for name, tc := range map[string]struct {
		meanwhile func(*testNode)
		stored    bool
	}{
		"nothing happens":          {func(*testNode) {}, false},
		"a will is done":           {becomes(ended), false},
		"the client has come back": {becomes(fsm.Placement{Owner: "self", Epoch: 4, MovedEpoch: 4}), true},
		"the session fails over":   {becomes(fsm.Placement{Owner: "self", Epoch: 3, FailoverIndex: 9}), true},
		"the node is evicted":      {func(n *testNode) { n.endTerm() }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newWillNode(t)
				defer n.cancelAndWait()
				log := failingProposals{n.Replicator().(singleNodeCluster), new(atomic.Bool)}
				log.fails.Store(true)
				n.useCluster(log)
				becomes(ended)(n)
				n.State().StoreForTest("m").Expiry = 60

				n.newSession("m").Internals().ProposeEnd(3)
				synctest.Sleep(10 * time.Second)
				tc.meanwhile(n)
				log.fails.Store(false)
				synctest.Sleep(10 * time.Second)
				require.Equal(t, tc.stored, n.State().Stored("self", "m") != nil)
			})
		})
	}
}

// Guarantee 5: the client has started a new session on y, so the release of the old one has no
// effect. It is not repeated, because it would delete the new session if this node takes that over.
func TestReleaseWithoutEffectIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWillNode(t)
		defer n.cancelAndWait()
		log := failingProposals{n.Replicator().(singleNodeCluster), new(atomic.Bool)}
		log.fails.Store(true)
		n.useCluster(log)
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "y", Owner: "self", Epoch: 4}
		n.newSession("m").Internals().ProposeEnd(3)

		p := commandRecorder{log.stubCluster, new([][]byte)}
		n.useCluster(p)
		time.Sleep(10 * time.Second)
		require.Empty(t, *p.proposed)
	})
}

// The changes of a session that have not been proposed yet count towards a limit. When the node
// drops the session, they no longer count.
func TestDroppedSessionFreesItsPendingChanges(t *testing.T) {
	n := newBareNode(t).n
	r := n.logStore
	s := n.newSession("client")
	makePersistent(s)
	s.Queue().Push(core.Entry{Msg: &core.Message{TopicName: "t", Payload: make([]byte, 1000)}, QoS: 1})
	require.Greater(t, r.Internals().Bytes.Load(), int64(1000))
	s.Abandon()
	require.Zero(t, r.Internals().Bytes.Load())
}
