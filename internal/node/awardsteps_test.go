package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/mirror"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// steered is a cluster whose commands and barriers wait for the test.
type steered struct {
	idle
	commands chan func(s *fsm.State)
	barrier  chan struct{}
}

func (c steered) ProposeAsync(cmd []byte, done func(any, error)) {
	c.commands <- func(s *fsm.State) { done(s.Apply(1, "self", cmd), nil) }
}

func (c steered) Barrier(context.Context) error {
	<-c.barrier
	return nil
}

// bidding is a node with the member m, which has a contested message. Another member is on x.
type bidding struct {
	*sending
	cluster steered
	m       *engine.Session
}

// withBidding runs a test in virtual time.
func withBidding(t *testing.T, test func(t *testing.T, n bidding)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := bidding{sending: newSending(t, "x")}
		n.cluster = steered{n.Replicator().(idle), make(chan func(*fsm.State), 2), make(chan struct{})}
		*n.Member.Internals().Replicator = n.cluster
		n.Spawn(n.Member.Internals().RunBarriers)
		defer n.Member.Internals().Wg.Wait()
		defer (*n.Member.Internals().Cancel)()
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self"}
		n.State().SetRoute("x", awardGroup, fsm.Members{All: 1, Online: 1})
		n.m = n.member("m", awardGroup)
		n.m.Queue().Push(contested(1, 1))
		test(t, n)
	})
}

// memberComes connects m, which takes one message at a time.
func (n bidding) memberComes() {
	n.m.Internals().Mu.Lock()
	defer n.m.Internals().Mu.Unlock()
	n.connect(n.m)
	n.m.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 1, UseLocks: true})
	n.m.Internals().Pump(0)
}

func (n bidding) memberLeaves() {
	n.m.Internals().Mu.Lock()
	*n.m.Internals().Conn = nil
	n.m.Queue().Detach()
	n.m.Internals().Mu.Unlock()
	n.m.Internals().RedeliverGroups()
	synctest.Wait()
}

func (n bidding) inFlight() int {
	n.m.Internals().Mu.Lock()
	defer n.m.Internals().Mu.Unlock()
	return n.m.Queue().InFlight()
}

// apply applies the next command, after the pause in which one is repeated.
func (n bidding) apply() {
	n.t.Helper()
	select {
	case command := <-n.cluster.commands:
		command(n.State())
	case <-time.After(2 * kv.RetryInterval):
		n.t.Fatal("no command was proposed")
	}
	synctest.Wait()
}

// keeperAnswers ends the wait for the keeper.
func (n bidding) keeperAnswers(err error) {
	n.t.Helper()
	waits := n.Mirror().Internals().Waits.Take()
	require.Len(n.t, waits, 1)
	waits[0].Internals().Then(err)
	synctest.Wait()
}

// Guarantee 7: a member leaves while its bid is on its way. The message is handed on only when all
// nodes know that it has no award, since they would otherwise take it for a surplus copy.
func TestMessageIsHandedOnWhenAllKnowOfTheForfeit(t *testing.T) {
	withBidding(t, func(t *testing.T, n bidding) {
		e := contested(1, 1)
		n.m.Queue().Push(core.Entry{QoS: 1, Share: awardGroup, Msg: &core.Message{QoS: 1}})
		n.memberComes()
		n.memberLeaves()
		require.Len(t, n.take(), 1, "the message of QoS 1 does not wait")
		n.apply()
		require.True(t, n.IsLocked(&e))
		n.apply()
		require.False(t, n.IsLocked(&e))
		require.Empty(t, n.take())
		close(n.cluster.barrier)
		synctest.Wait()
		require.Len(t, n.take(), 1)
	})
}

// Guarantee 7: a new cluster knows only the awards that the shared store has. So a message is sent,
// or handed on, only when the keeper has written the change of its award.
func TestAwardsWaitForTheSharedStore(t *testing.T) {
	withBidding(t, func(t *testing.T, n bidding) {
		shareStore(n.clusterNode)
		close(n.cluster.barrier)
		n.m.Queue().Push(contested(2, 2))
		n.memberComes()
		n.apply()
		waits := n.Mirror().Internals().Waits.Take()
		require.Equal(t, uint64(1), waits[0].Internals().Index)
		n.Mirror().Internals().Waits.Add(waits[0])
		require.Zero(t, n.inFlight())
		n.keeperAnswers(nil)
		require.Equal(t, 1, n.inFlight())
		n.memberLeaves()
		n.apply()
		require.Empty(t, n.take())
		n.keeperAnswers(nil)
		require.Len(t, n.take(), 1)
	})
}

// Guarantee 7: the replicated log has the award, but the keeper cannot write it.
func TestFailedBidIsRepeated(t *testing.T) {
	withBidding(t, func(t *testing.T, n bidding) {
		shareStore(n.clusterNode)
		n.memberComes()
		n.apply()
		n.keeperAnswers(mirror.ErrUnavailable)
		n.apply()
		require.Zero(t, n.inFlight())
		n.keeperAnswers(nil)
		require.Equal(t, 1, n.inFlight())
	})
}

// Guarantee 7: the next member would withdraw a message whose award is still in the shared store,
// or was restored from there.
func TestForfeitIsRepeated(t *testing.T) {
	withBidding(t, func(t *testing.T, n bidding) {
		shareStore(n.clusterNode)
		close(n.cluster.barrier)
		n.memberLeaves()
		n.apply()
		n.keeperAnswers(mirror.ErrUnavailable)
		require.Empty(t, n.take())
		n.apply()
		n.award("m", contested(1, 1))
		n.keeperAnswers(nil)
		n.apply()
		require.Empty(t, n.take())
		n.keeperAnswers(nil)
		require.Len(t, n.take(), 1)
	})
}

// Guarantee 7: after the removal of this node, only the heir of a session bids and forfeits.
func TestRemovedNodeLeavesAwardsAlone(t *testing.T) {
	withBidding(t, func(t *testing.T, n bidding) {
		n.Member.Internals().Terms.Internals().End()
		n.memberComes()
		require.Empty(t, n.cluster.commands, "a bid")
		result := make(chan error, 1)
		go func() { result <- n.m.Internals().ReleaseLocksOnce([]core.Entry{contested(1, 1)}) }()
		synctest.Wait()
		require.Empty(t, n.cluster.commands, "a forfeit")
		require.ErrorIs(t, <-result, membership.ErrEvicted)
	})
}
