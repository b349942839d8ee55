package node

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Messages for the successor of a failed node may have to wait. They count towards the same limits
// as messages that were sent: above them, QoS 0 messages are dropped and other publishers wait.
func TestBacklogForASuccessorIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "lost")
		p := n.Forwarder.Peer("x")
		p.Internals().Hold()
		publish := func(qos packets.QoS) {
			routing := n.b.NewBatch()
			m := packets.Publish{TopicName: "t", QoS: qos, Payload: make([]byte, 1<<20)}
			beginPublish(routing, &m, "publisher")
			p.Send(routing, nil)
			if a := routing.Routed().Wait(); a != nil {
				a.Then(func(packets.ReasonCode) {})
			}
			routing.Release()
		}
		for range 300 {
			publish(0)
		}
		require.Less(t, len(p.Internals().Batch().Internals().Buf), forward.DropQoS0Above+2<<20)
		require.NoError(t, n.Forwarder.AwaitRoom(t.Context()))
		for range 32 {
			publish(1)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.ErrorIs(t, n.Forwarder.AwaitRoom(ctx), context.DeadlineExceeded)
		p.Internals().Release()
		go func() {
			for _, batch := range n.takeBatches() {
				batch.done(nil)
			}
		}()
		require.NoError(t, n.Forwarder.AwaitRoom(t.Context()))
		require.Zero(t, p.Internals().Outstanding())
		// what comes back from a failed node counts
		p.Internals().Forward(forward.OutgoingBatchFixture{Buf: append(forward.NewBatchBuffer(), make([]byte, forward.PauseAbove)...)}.Build())
		require.ErrorIs(t, n.Forwarder.AwaitRoom(ctx), context.DeadlineExceeded)
		n.takeBatches()[0].done(nil)
		require.Zero(t, p.Internals().Outstanding())
	})
}

// If nodes are always replaced by nodes with new names, only the latest failed nodes are
// remembered. All nodes remember the same ones, even after a snapshot.
func TestNamesOfReplacedNodesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "survivor")
		sm := n.machine()
		index := uint64(10)
		for i := range 4 * fsm.MaxFailedNodes {
			node := membership.Node{Name: fmt.Sprint("pod-", i)}
			sm.NodeUp(index, node)
			_ = sm.Apply(index+1, node.Name,
				fsm.AppendRoute(fsm.RoutesCommand(index), "t", fsm.Members{All: 1}))
			var err error
			require.NoError(t, err)
			n.publish(node.Name, "m")
			for _, sent := range n.takeBatches() {
				sent.done(nil)
			}
			sm.NodeDown(index+2, node, "survivor")
			index += 3
			synctest.Wait()
		}
		require.Len(t, n.State().Facts().Failures, fsm.MaxFailedNodes)
		require.Contains(t, n.State().Facts().Failures, fmt.Sprint("pod-", 4*fsm.MaxFailedNodes-1))
		require.NotContains(t, n.State().Facts().Failures, fmt.Sprint("pod-", 3*fsm.MaxFailedNodes-1))
		require.LessOrEqual(t, len(n.Forwarder.Internals().Peers), fsm.MaxFailedNodes+2)
		successors, _ := n.State().SuccessorsOf(fmt.Sprint("pod-", 3*fsm.MaxFailedNodes), 0)
		require.NotEmpty(t, successors)

		write, err := sm.Snapshot()
		require.NoError(t, err)
		var snapshot bytes.Buffer
		require.NoError(t, write(&snapshot))
		other := newBareNode(t)
		require.NoError(t, other.n.machine().Restore(&snapshot))
		require.Equal(t, n.State().Facts().Failures, other.Facts().Failures)
	})
}

// A failed node that has joined again is remembered, no matter how many others have failed since.
// It may have taken over sessions, and messages that were sent to it before its failure still have
// to find their successors.
func TestNodesThatAreThereAreNotForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "survivor", "back")
		sm := n.machine()
		sm.NodeDown(5, membership.Node{Name: "back"}, "survivor")
		sm.NodeUp(6, membership.Node{Name: "back"})
		queue := n.Forwarder.Peer("back")
		for i := range uint64(2 * fsm.MaxFailedNodes) {
			node := membership.Node{Name: fmt.Sprint("pod-", i)}
			sm.NodeUp(10+2*i, node)
			sm.NodeDown(11+2*i, node, "survivor")
			synctest.Wait()
		}
		require.Contains(t, n.State().Facts().Failures, "back")
		require.Same(t, queue, n.Forwarder.Peer("back"))
		require.Len(t, n.State().Facts().Failures, fsm.MaxFailedNodes+1)
	})
}

// A restored session remembers which messages it has, to recognise those that come back from the
// failed node. This is deleted when no more messages can come back.
func TestSeenSetOfARestoredSessionIsFreedInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		s, later := n.newSession("s"), n.newSession("later")
		n.register(s)
		n.register(later)
		n.Spawn(n.b.Sessions().Internals().RunTimers)
		lockSession(s)
		for i := range uint64(1000) {
			s.Internals().MarkRestored(&core.Entry{Msg: &core.Message{ID: engine.MsgID{Number: i}, Publisher: "p"}})
		}
		unlockSession(s)
		time.Sleep(dedup.RerouteTimeout / 2)
		lockSession(later)
		later.Internals().MarkRestored(&core.Entry{Msg: &core.Message{ID: engine.MsgID{Number: 1}, Publisher: "p"}})
		unlockSession(later)
		seen := func(s *engine.Session) int {
			synctest.Wait()
			lockSession(s)
			defer unlockSession(s)
			return s.Internals().Seen().Len()
		}
		require.Equal(t, 1000, seen(s))
		time.Sleep(dedup.RerouteTimeout/2 + time.Second)
		require.Zero(t, seen(s))
		require.Equal(t, 1, seen(later))
		time.Sleep(dedup.RerouteTimeout)
		require.Zero(t, seen(later))
	})
}
