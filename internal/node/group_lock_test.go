package node

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/persist"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// copyNeedingLock returns the entry seq with a copy of the message number.
func copyNeedingLock(seq, number uint64) core.Entry {
	return core.Entry{
		Seq: seq, QoS: 2, Share: testGroup, Redelivered: true,
		Msg: &core.Message{ID: engine.MsgID{Origin: 1, Number: number}, TopicName: "t", QoS: 2},
	}
}

// grantLock makes the replicated log grant the lock of a message to the entry of a client.
func (s *testNode) grantLock(clientID string, e core.Entry) {
	s.t.Helper()
	cmd := fsm.RestoreLockCommand(fsm.LockFor(clientID, &e).Append(nil))
	require.Nil(s.t, s.State().Apply(1, "x", cmd))
}

// Guarantee 7: the messages of a restored session may have copies. The successor keeps one for
// which the session has the lock, even if a member with QoS 1 has acknowledged it, since it may
// have been sent.
func TestSuccessorKeepsWhatTheSessionHasLocked(t *testing.T) {
	n := newTestNode(t, "x")
	in := &engine.FailoverSession{ClientID: "m", Stored: &fsm.Session{Expiry: 60}}
	for i := range uint64(2) {
		e := copyNeedingLock(i+1, i+1)
		n.Cluster.Internals().Acked.Add(engine.GroupMessage{ID: e.Msg.ID, Group: e.Share})
		in.Stored.Add(e)
	}
	n.grantLock("m", copyNeedingLock(1, 1))
	successor := n.RestoreSession(in)
	successor.Place().FinishRestore()
	stopExpiry(successor)
	require.Equal(t, []uint64{1}, numbers(successor))
}

// Guarantee 7: a session moves here with a QoS 2 message of its group. Its previous owner may fail
// before the sender of the message has an answer, which then gives it to another member.
func TestMessagesOfASessionThatHasMovedMayHaveCopies(t *testing.T) {
	from, n := newTestNode(t, "x"), newTestNode(t, "x")
	old := from.subscriber("m", testGroup)
	e := copyNeedingLock(0, 1)
	e.Redelivered = false
	old.Queue().Push(e)
	r := transferOf(t, old, 0, 0)

	m := n.newSession("m")
	enterPhase(m, engine.PhaseFetching)
	require.NoError(t, n.FinishFetch(m, r))
	require.Equal(t, 1, m.Queue().Len())
	m.Queue().Entries(func(e *core.Entry) { require.True(t, e.NeedsLock()) })
}

// Guarantee 7: a message is redelivered in a batch that fails, but a member has acknowledged it.
// The session does not roll it back.
func TestAcknowledgedMessageIsNotRolledBack(t *testing.T) {
	n := newTestNode(t, "x")
	m := n.subscriber("m", testGroup)
	m.Queue().Push(copyNeedingLock(0, 1))
	m.Queue().Push(copyNeedingLock(0, 2))
	reserved := m.Queue().Reserve(func(*core.Entry) bool { return true })
	n.Cluster.Internals().Acked.Add(engine.GroupMessage{ID: reserved[0].Msg.ID, Group: testGroup})
	for i := range reserved {
		m.Internals().FinishRedelivery(&reserved[i], true, packets.ServerUnavailable, n.b.Internals().WatchEviction())
	}
	require.Equal(t, []uint64{2}, numbers(m))
}

// Guarantee 7: a member that is disconnected for long does not keep a copy until its lock is
// forgotten. A copy stays while its lock request is on its way, which may succeed after the lock
// was released.
func TestCopyDoesNotOutliveItsLock(t *testing.T) {
	n := newTestNode(t, "x")
	m := n.subscriber("m", testGroup)
	require.True(t, n.b.Sessions().Internals().PutAfter(nil, m))
	m.Queue().Push(copyNeedingLock(0, 4))
	m.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 10, UseLocks: true})
	m.Queue().SendQueued(n.newOutbox(), 0)
	require.Len(t, m.Queue().NextToLock(), 1)
	n.grantLock("other", copyNeedingLock(1, 4))
	for i := range uint64(3) {
		m.Queue().Push(copyNeedingLock(0, i+1))
	}
	n.grantLock("m", copyNeedingLock(2, 1))
	for i := range uint64(fsm.LocksPerRound) {
		n.grantLock("other", copyNeedingLock(2, 2+10*i))
	}
	n.wait()
	require.Equal(t, []uint64{4, 1, 3}, numbers(m))
}

// Guarantee 7: the last session of a client has had a message. Its new session must not take a
// copy, whose entry would have the same number, and so the lock.
func TestNextSessionOfTheLockHolderTakesNoCopy(t *testing.T) {
	n := newTestNode(t, "x")
	n.grantLock("m", copyNeedingLock(1, 1))
	m := n.subscriber("m", testGroup)
	for i := range uint64(2) {
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t", QoS: 2},
			ID:     engine.MsgID{Origin: 1, Number: i + 1}, GroupsOnly: true,
		}.Build()
		n.machine().Receive("x",
			batchOf(r, testGroup), func(err error) {
				require.NoError(t, err)
			})
	}
	require.Equal(t, []uint64{2}, numbers(m))
}

// manualCluster is a cluster whose commands and barriers wait for the test.
type manualCluster struct {
	stubCluster
	commands chan func(s *fsm.State)
	barrier  chan struct{}
}

func (c manualCluster) ProposeAsync(cmd []byte, done func(any, error)) {
	c.commands <- func(s *fsm.State) { done(s.Apply(1, "self", cmd), nil) }
}

func (c manualCluster) Barrier(context.Context) error {
	<-c.barrier
	return nil
}

// lockingNode is a node with the member m, which has a message that needs a lock. Another member is
// on x.
type lockingNode struct {
	*testNode
	cluster manualCluster
	m       *engine.Session
}

// withLockingNode runs a test in virtual time.
func withLockingNode(t *testing.T, test func(t *testing.T, n lockingNode)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := lockingNode{testNode: newTestNode(t, "x")}
		n.cluster = manualCluster{n.stub(), make(chan func(*fsm.State), 2), make(chan struct{})}
		n.useCluster(n.cluster)
		n.Spawn(n.Member.Internals().RunBarriers)
		defer n.cancelAndWait()
		n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self"}
		n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
		n.m = n.subscriber("m", testGroup)
		n.m.Queue().Push(copyNeedingLock(1, 1))
		test(t, n)
	})
}

// memberConnects connects m, which takes one message at a time.
func (n lockingNode) memberConnects() {
	lockSession(n.m)
	defer unlockSession(n.m)
	n.connect(n.m)
	n.m.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: 1, UseLocks: true})
	n.m.Internals().SendQueued(0)
}

func (n lockingNode) memberLeaves() {
	lockSession(n.m)
	*n.m.Internals().Conn = nil
	n.m.Queue().Detach()
	unlockSession(n.m)
	redeliverGroups(n.m)
	synctest.Wait()
}

func (n lockingNode) inFlight() int {
	lockSession(n.m)
	defer unlockSession(n.m)
	return n.m.Queue().InFlight()
}

// apply applies the next command, after the pause in which one is repeated.
func (n lockingNode) apply() {
	n.t.Helper()
	select {
	case command := <-n.cluster.commands:
		command(n.State())
	case <-time.After(2 * kv.RetryInterval):
		n.t.Fatal("no command was proposed")
	}
	synctest.Wait()
}

// mirrorAnswers ends the wait for the mirror writer.
func (n lockingNode) mirrorAnswers(err error) {
	n.t.Helper()
	waits := n.Mirror().Internals().Waits.Take()
	require.Len(n.t, waits, 1)
	waits[0].Internals().Then(err)
	synctest.Wait()
}

// Guarantee 7: a member leaves while its lock request is on its way. The message is redelivered
// only when all nodes know that it has no lock, since they would otherwise take it for a surplus
// copy.
func TestMessageIsRedeliveredWhenAllKnowThatItsLockIsReleased(t *testing.T) {
	withLockingNode(t, func(t *testing.T, n lockingNode) {
		e := copyNeedingLock(1, 1)
		n.m.Queue().Push(core.Entry{QoS: 1, Share: testGroup, Msg: &core.Message{QoS: 1}})
		n.memberConnects()
		n.memberLeaves()
		require.Len(t, n.takeBatches(), 1, "the message of QoS 1 does not wait")
		n.apply()
		require.True(t, n.IsLocked(&e))
		n.apply()
		require.False(t, n.IsLocked(&e))
		require.Empty(t, n.takeBatches())
		close(n.cluster.barrier)
		synctest.Wait()
		require.Len(t, n.takeBatches(), 1)
	})
}

// Guarantee 7: a new cluster knows only the locks that the shared store has. So a message is sent,
// or redelivered, only when the mirror writer has written the change of its lock.
func TestLocksWaitForTheSharedStore(t *testing.T) {
	withLockingNode(t, func(t *testing.T, n lockingNode) {
		useSharedStore(n.clusterNode)
		close(n.cluster.barrier)
		n.m.Queue().Push(copyNeedingLock(2, 2))
		n.memberConnects()
		n.apply()
		waits := n.Mirror().Internals().Waits.Take()
		require.Equal(t, uint64(1), waits[0].Internals().Index)
		n.Mirror().Internals().Waits.Add(waits[0])
		require.Zero(t, n.inFlight())
		n.mirrorAnswers(nil)
		require.Equal(t, 1, n.inFlight())
		n.memberLeaves()
		n.apply()
		require.Empty(t, n.takeBatches())
		n.mirrorAnswers(nil)
		require.Len(t, n.takeBatches(), 1)
	})
}

// Guarantee 7: the replicated log has the lock, but the mirror writer cannot write it.
func TestFailedLockRequestIsRepeated(t *testing.T) {
	withLockingNode(t, func(t *testing.T, n lockingNode) {
		useSharedStore(n.clusterNode)
		n.memberConnects()
		n.apply()
		n.mirrorAnswers(persist.ErrUnavailable)
		n.apply()
		require.Zero(t, n.inFlight())
		n.mirrorAnswers(nil)
		require.Equal(t, 1, n.inFlight())
	})
}

// Guarantee 7: the next member would withdraw a message whose lock is still in the shared store, or
// was restored from there.
func TestLockReleaseIsRepeated(t *testing.T) {
	withLockingNode(t, func(t *testing.T, n lockingNode) {
		useSharedStore(n.clusterNode)
		close(n.cluster.barrier)
		n.memberLeaves()
		n.apply()
		n.mirrorAnswers(persist.ErrUnavailable)
		require.Empty(t, n.takeBatches())
		n.apply()
		n.grantLock("m", copyNeedingLock(1, 1))
		n.mirrorAnswers(nil)
		n.apply()
		require.Empty(t, n.takeBatches())
		n.mirrorAnswers(nil)
		require.Len(t, n.takeBatches(), 1)
	})
}

// Guarantee 7: after the eviction of this node, only the successor of a session acquires and
// releases locks.
func TestEvictedNodeLeavesLocksAlone(t *testing.T) {
	withLockingNode(t, func(t *testing.T, n lockingNode) {
		n.endTerm()
		n.memberConnects()
		require.Empty(t, n.cluster.commands, "a lock request")
		result := make(chan error, 1)
		go func() { result <- n.m.Internals().ReleaseLocksOnce([]core.Entry{copyNeedingLock(1, 1)}) }()
		synctest.Wait()
		require.Empty(t, n.cluster.commands, "a release of the lock")
		require.ErrorIs(t, <-result, membership.ErrEvicted)
	})
}
