package node

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// stuckStore is a Storage whose Commit waits until free is closed.
type stuckStore struct{ free chan struct{} }

func (s *stuckStore) Commit(ctx context.Context, _ []kv.Op) error {
	select {
	case <-s.free:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (*stuckStore) Scan(context.Context, string, []byte, func(key, value []byte) error) error {
	return nil
}

func (*stuckStore) Close() error { return nil }

// While the store does not respond, messages that the program publishes wait for room in the
// journal, or are refused. The journal keeps its limit, whether they are published one after
// another or at the same time.
func TestJournalTakesNoMoreFromTheProgramThanItsBound(t *testing.T) {
	for name, atOnce := range map[string]int{"one after another": 1, "at once": 300} {
		t.Run(name, func(t *testing.T) {
			store := &stuckStore{make(chan struct{})}
			b := engine.New(engine.Config{Storage: store, Limits: engine.Limits{QueuedBytes: 1 << 30}})
			require.NoError(t, b.Start(t.Context()))
			defer func() { require.NoError(t, b.Shutdown(context.WithoutCancel(t.Context()))) }()
			defer close(store.free)
			s := b.Internals().NewSession("lasting")
			s.Internals().Enter(engine.PhaseOwned)
			*s.Internals().Expiry = 1000
			s.Internals().Mu.Lock()
			s.Internals().SetDurable(true)
			s.Internals().Mu.Unlock()
			b.Sessions().Internals().Put(s)
			_, err := s.Internals().Subscribe(engine.SubscriptionFixture{S: s, Filter: "t", Match: "t", QoS: 1}.Build())
			require.NoError(t, err)
			var wg sync.WaitGroup
			for range atOnce {
				wg.Go(func() {
					for range 300 / atOnce {
						ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
						err := b.Publish(ctx, engine.Message{
							TopicName: "t", QoS: 1,
							Payload: make([]byte, 1<<20),
						})
						cancel()
						if err == nil {
							t.Error("nothing is stored")
						}
					}
				})
			}
			wg.Wait()
			j := b.Internals().LocalWriter
			j.Internals().Mu.Lock()
			defer j.Internals().Mu.Unlock()
			require.LessOrEqual(t, j.Internals().Bytes, kv.MaxPendingBytes+4<<20)
			require.Greater(t, j.Internals().Bytes, kv.MaxPendingBytes/2)
			require.Zero(t, j.Internals().Reserved)
		})
	}
}

// Messages for the heir of a lost node may have to wait. They count towards the same limits as
// messages that were sent: above them, QoS 0 messages are dropped and other publishers wait.
func TestWhatGathersForAnHeirIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "lost")
		p := n.Forwarder.Peer("x")
		p.Internals().Hold()
		publish := func(qos packets.QoS) {
			sc := n.b.NewBatch()
			m := packets.Publish{TopicName: "t", QoS: qos, Payload: make([]byte, 1<<20)}
			sc.Routed().Internals().Begin(&m, "publisher", nil, sc)
			p.Send(sc, nil)
			if a := sc.Routed().Wait(); a != nil {
				a.Then(func(packets.ReasonCode) {})
			}
			sc.Release()
		}
		for range 300 {
			publish(0)
		}
		require.Less(t, len(p.Internals().Batch.Internals().Buf), forward.DropQoS0Above+2<<20)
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
		require.Zero(t, p.Internals().Outstanding)
		// what comes back from a lost node counts
		p.Internals().Forward(forward.OutgoingBatchFixture{Buf: append(forward.NewBatchBuffer(), make([]byte, forward.PauseAbove)...)}.Build())
		require.ErrorIs(t, n.Forwarder.AwaitRoom(ctx), context.DeadlineExceeded)
		n.takeBatches()[0].done(nil)
		require.Zero(t, p.Internals().Outstanding)
	})
}

// If nodes are always replaced by nodes with new names, only the latest lost nodes are remembered.
// All nodes remember the same ones, also after a snapshot.
func TestNamesOfReplacedNodesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "survivor")
		sm := (*stateMachine)(n.clusterNode)
		*n.b.Internals().Life = n.Context()
		index := uint64(10)
		for i := range 4 * fsm.MaxFailedNodes {
			node := membership.Node{Name: fmt.Sprint("pod-", i)}
			sm.NodeUp(index, node)
			_, err := sm.Apply(index+1, node.Name,
				fsm.AppendRoute(fsm.RoutesCommand(index), "t", fsm.Members{All: 1})), error(nil)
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
		heirs, _ := n.State().SuccessorsOf(fmt.Sprint("pod-", 3*fsm.MaxFailedNodes), 0)
		require.NotEmpty(t, heirs)

		write, err := sm.Snapshot()
		require.NoError(t, err)
		var snapshot bytes.Buffer
		require.NoError(t, write(&snapshot))
		other := newBareNode(t)
		require.NoError(t, (*stateMachine)(other.n).Restore(&snapshot))
		require.Equal(t, n.State().Facts().Failures, other.Facts().Failures)
	})
}

// A lost node that has joined again is remembered, no matter how many others were lost since. It
// may have inherited sessions, and messages that were sent to it before its loss still have to find
// their heirs.
func TestNodesThatAreThereAreNotForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "survivor", "back")
		sm := (*stateMachine)(n.clusterNode)
		*n.b.Internals().Life = n.Context()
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

// An inherited session remembers which messages it has, to recognise those that come back from the
// lost node. This is deleted when no more messages can come back.
func TestWhatAnAdoptedSessionHadIsForgottenInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t)
		*n.b.Internals().Life = n.Context()
		s, later := n.b.Internals().NewSession("s"), n.b.Internals().NewSession("later")
		s.Internals().Mu.Lock()
		for i := range uint64(1000) {
			s.Internals().MarkSeen(&core.Entry{Msg: &core.Message{ID: engine.MsgID{Number: i}}})
		}
		*s.Internals().Watermarks = map[engine.Stream]uint64{{Origin: 1, Publisher: "p"}: 3}
		s.Internals().Mu.Unlock()
		time.Sleep(engine.RerouteTimeout / 2)
		later.Internals().Mu.Lock()
		later.Internals().MarkSeen(&core.Entry{Msg: &core.Message{ID: engine.MsgID{Number: 1}}})
		later.Internals().Mu.Unlock()
		had := func(s *engine.Session) int {
			synctest.Wait()
			s.Internals().Mu.Lock()
			defer s.Internals().Mu.Unlock()
			return len(s.Internals().Seen) + len(*s.Internals().Watermarks)
		}
		require.Equal(t, 1001, had(s))
		time.Sleep(engine.RerouteTimeout/2 + time.Second)
		require.Zero(t, had(s))
		require.Equal(t, 1, had(later))
		time.Sleep(engine.RerouteTimeout)
		require.Zero(t, had(later))
	})
}
