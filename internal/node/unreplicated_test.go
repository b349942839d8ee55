package node

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// rejecting is a cluster whose commands fail with an error while it is set.
type rejecting struct {
	idle
	err      *atomic.Pointer[error]
	accepted *atomic.Int32
}

func (c rejecting) ProposeAsync(_ []byte, done func(any, error)) {
	if err := c.err.Load(); err != nil {
		go done(nil, fmt.Errorf("%w: %w", errs.ErrNotReplicated, *err))
		return
	}
	c.accepted.Add(1)
	go done(nil, nil)
}

// withRejection runs a test in virtual time, on a node whose commands fail with err.
func withRejection(t *testing.T, err error, test func(*testing.T, *sending, rejecting)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		c := rejecting{n.Replicator().(idle), new(atomic.Pointer[error]), new(atomic.Int32)}
		c.err.Store(&err)
		*n.Member.Internals().Replicator = c
		defer n.Member.Internals().Wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		test(t, n, c)
	})
}

// replicate starts to propose changes, and returns when those so far have their result.
func (s *sending) replicate() {
	s.Member.Internals().Wg.Go(func() { s.logStore.Run(s.Context()) })
	synctest.Wait()
}

// Guarantee 2: a wait may begin after the changes that it is for have failed. It ends only when
// they have been proposed again.
func TestWaitAfterARefusalLastsUntilTheRepetition(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *sending, c rejecting) {
		n.lastingSession("m")
		n.replicate()
		c.err.Store(nil)
		require.NoError(t, n.b.Internals().Journal.Internals().Flush(t.Context(), ack.DurabilityQuorum))
		require.Equal(t, int32(1), c.accepted.Load())
	})
}

// Guarantee 2: the node is given up before it can repeat the changes.
func TestWaitAfterARefusalFailsIfThereIsNoRepetition(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *sending, c rejecting) {
		m := n.lastingSession("m")
		n.replicate()
		c.err.Store(nil)
		time.AfterFunc(engine.StoreRetryInterval/2, func() {
			n.Member.Internals().Terms.Internals().End()
			m.Internals().Disown(engine.PhaseEvicted)
		})
		require.Error(t, n.b.Internals().Journal.Internals().Flush(t.Context(), ack.DurabilityQuorum))
	})
}

// Guarantee 5: the node is given up, and joins again, before it can repeat the changes. The earlier
// sessions do not keep the new ones from being replicated.
func TestReplicationGoesOnAfterARepetitionWasVoid(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *sending, c rejecting) {
		old := n.lastingSession("old")
		n.replicate()
		c.err.Store(nil)
		n.Member.Internals().Terms.Internals().End()
		old.Internals().Disown(engine.PhaseEvicted)
		n.lastingSession("new")
		time.Sleep(5 * engine.StoreRetryInterval)
		require.NoError(t, n.b.Internals().Journal.Internals().Flush(t.Context(), ack.DurabilityQuorum))
	})
}

// Guarantee 2: a wait for the next group of changes is also one for the group that is on its way.
func TestWaitForTheNextGroupFailsWithThePresentOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		(*n.Member.Internals().Cancel)()
		r, a := n.logStore, ack.NewPending(nil)
		n.lastingSession("m")
		g := r.Internals().Propose()
		r.Await(a, ack.DurabilityFsync)
		r.Internals().Done(g, errs.ErrNotReplicated)
		require.True(t, a.Result().IsError())
	})
}

// Guarantee 2: what a closed Replicator has refused is never replicated, so all later waits fail.
func TestWaitsFailAfterTheReplicatorWasClosed(t *testing.T) {
	for name, propose := range map[string]func(*sending){
		"changes": func(n *sending) { n.lastingSession("m") },
		"notes":   func(n *sending) { n.proposeDedupRecords([][]byte{fsm.RecordOwner()}, ack.NewPending(nil)) },
	} {
		t.Run(name, func(t *testing.T) {
			withRejection(t, errs.ErrClosed, func(t *testing.T, n *sending, _ rejecting) {
				propose(n)
				n.replicate()
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				result := make(chan packets.ReasonCode)
				n.b.Internals().Journal.Internals().Later(func(c packets.ReasonCode) { result <- c }, ack.DurabilityQuorum)
				require.Equal(t, packets.ServerShuttingDown, <-result)
				(*n.Member.Internals().Cancel)()
				synctest.Wait()
				var refusal *errs.Error
				require.ErrorAs(t, n.b.Internals().Journal.Internals().Flush(ctx, ack.DurabilityQuorum), &refusal)
			})
		})
	}
}

// Other sessions do not wait for a repetition that cannot succeed.
func TestHopelessChangesDelayNobody(t *testing.T) {
	for name, c := range map[string]struct {
		err    error
		before func(*sending)
	}{
		"too large": {errs.ErrCommandTooLarge, func(*sending) {}},
		"session is lost": {errs.ErrNotReplicated, func(n *sending) {
			n.lastingSession("lost").Internals().Disown(engine.PhaseEvicted)
		}},
		"node has joined again": {errs.ErrNotReplicated, func(n *sending) {
			n.Member.Internals().Terms.Internals().End()
			n.lastingSession("new")
		}},
		"node was given up": {errs.ErrNotReplicated, func(n *sending) { n.Member.Internals().Terms.Internals().End() }},
	} {
		t.Run(name, func(t *testing.T) {
			withRejection(t, c.err, func(t *testing.T, n *sending, _ rejecting) {
				n.lastingSession("m")
				c.before(n)
				n.replicate()
				ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
				defer cancel()
				require.NoError(t, n.b.Internals().Journal.Internals().Flush(ctx, ack.DurabilityQuorum))
			})
		})
	}
}

// Changes that were on their way when the node was given up do not delay its next sessions.
func TestVoidChangesDelayNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		defer (*n.Member.Internals().Cancel)()
		r := n.logStore
		n.lastingSession("m")
		g := r.Internals().Propose()
		n.Member.Internals().Terms.Internals().End()
		r.Internals().Done(g, errs.ErrNotReplicated)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.NoError(t, n.b.Internals().Journal.Internals().Flush(ctx, ack.DurabilityQuorum))
	})
}

// countedWaits is a SessionStore that counts its waits, and ends only the first thousand.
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
// hands the message on when they have, and does not keep a core busy until then. See TestChaosOfTwo
// with the seed 1798302260652691.
func TestMessageOfWhichOnlyThisNodeKnowsWaitsWithoutSpinning(t *testing.T) {
	const group = "$share/g/t"
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *sending, c rejecting) {
		c.err.Store(nil) // a refusal would cause a pause of its own
		waits := new(atomic.Int32)
		n.b.Internals().Journal.Store = countedWaits{n.b.Internals().Journal.Store, waits}
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self"}
		n.State().SetRoute("x", group, fsm.Members{All: 1, Online: 1})
		m, origin := n.member("m", group), &core.Origin{PacketID: 7, At: 3}
		n.State().Delivered.Take("pub", origin, dedup.GroupOf(group), true)
		m.Queue().Push(core.Entry{
			QoS: 1, Share: group, Fresh: true,
			Msg: &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: origin},
		})
		n.replicate()
		m.Internals().RedeliverGroups()
		time.Sleep(time.Second)
		require.Less(t, waits.Load(), int32(100))
		require.Empty(t, n.take())
		n.State().Delivered.Agree("pub", origin, dedup.GroupOf(group))
		time.Sleep(time.Second)
		require.Len(t, n.take(), 1)
	})
}
