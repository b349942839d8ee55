package engine

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// stuckStore is a Storage whose Commit waits until free is closed.
type stuckStore struct{ free chan struct{} }

func (s *stuckStore) Commit(ctx context.Context, _ []Op) error {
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
			b := New(Config{Storage: store, Limits: Limits{QueuedBytes: 1 << 30}})
			require.NoError(t, b.Start(t.Context()))
			defer func() { require.NoError(t, b.Shutdown(context.WithoutCancel(t.Context()))) }()
			defer close(store.free)
			s := b.newSession("lasting")
			s.enter(phaseOwned)
			s.expiry = 1000
			s.mu.Lock()
			s.setDurable(true)
			s.mu.Unlock()
			b.sessions.put(s)
			_, err := s.subscribe(&subscription{s: s, filter: "t", match: "t", qos: 1})
			require.NoError(t, err)
			var wg sync.WaitGroup
			for range atOnce {
				wg.Go(func() {
					for range 300 / atOnce {
						ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
						err := b.Publish(ctx, Message{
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
			j := b.localWriter
			j.mu.Lock()
			defer j.mu.Unlock()
			require.LessOrEqual(t, j.bytes, maxPendingBytes+4<<20)
			require.Greater(t, j.bytes, maxPendingBytes/2)
			require.Zero(t, j.reserved)
		})
	}
}

// Messages for the heir of a lost node may have to wait. They count towards the same limits as
// messages that were sent: above them, QoS 0 messages are dropped and other publishers wait.
func TestWhatGathersForAnHeirIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "lost")
		p := n.forwarder.peer("x")
		p.hold()
		publish := func(qos packets.QoS) {
			sc := n.b.newBatch()
			m := packets.Publish{TopicName: "t", QoS: qos, Payload: make([]byte, 1<<20)}
			sc.routed.begin(&m, "publisher", nil, sc)
			p.send(sc, nil)
			if a := sc.routed.wait; a != nil {
				a.then(func(packets.ReasonCode) {})
			}
			sc.release()
		}
		for range 300 {
			publish(0)
		}
		require.Less(t, len(p.batch.buf), dropQoS0Above+2<<20)
		require.NoError(t, n.forwarder.awaitRoom(t.Context()))
		for range 32 {
			publish(1)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.ErrorIs(t, n.forwarder.awaitRoom(ctx), context.DeadlineExceeded)
		p.release()
		go func() {
			for _, batch := range n.take() {
				batch.done(nil)
			}
		}()
		require.NoError(t, n.forwarder.awaitRoom(t.Context()))
		require.Zero(t, p.outstanding)
		// what comes back from a lost node counts
		p.forward(&outgoingBatch{buf: append(newBatchBuffer(), make([]byte, pauseAbove)...)})
		require.ErrorIs(t, n.forwarder.awaitRoom(ctx), context.DeadlineExceeded)
		n.take()[0].done(nil)
		require.Zero(t, p.outstanding)
	})
}

// If nodes are always replaced by nodes with new names, only the latest lost nodes are remembered.
// All nodes remember the same ones, also after a snapshot.
func TestNamesOfReplacedNodesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "survivor")
		sm := (*stateMachine)(n.clusterNode)
		n.b.life = n.context
		index := uint64(10)
		for i := range 4 * fsm.LostNodesKept {
			node := Node{Name: fmt.Sprint("pod-", i)}
			sm.NodeUp(index, node)
			_, err := sm.Apply(index+1, node.Name,
				fsm.AppendRoute(fsm.RoutesCommand(index), "t", fsm.Members{All: 1})), error(nil)
			require.NoError(t, err)
			n.publish(node.Name, "m")
			for _, sent := range n.take() {
				sent.done(nil)
			}
			sm.NodeDown(index+2, node, "survivor")
			index += 3
			synctest.Wait()
		}
		require.Len(t, n.state.Facts().Losses, fsm.LostNodesKept)
		require.Contains(t, n.state.Facts().Losses, fmt.Sprint("pod-", 4*fsm.LostNodesKept-1))
		require.NotContains(t, n.state.Facts().Losses, fmt.Sprint("pod-", 3*fsm.LostNodesKept-1))
		require.LessOrEqual(t, len(n.forwarder.peers), fsm.LostNodesKept+2)
		heirs, _ := n.state.HeirsOf(fmt.Sprint("pod-", 3*fsm.LostNodesKept), 0)
		require.NotEmpty(t, heirs)

		write, err := sm.Snapshot()
		require.NoError(t, err)
		var snapshot bytes.Buffer
		require.NoError(t, write(&snapshot))
		other := newAgreed(t)
		require.NoError(t, (*stateMachine)(other.n).Restore(&snapshot))
		require.Equal(t, n.state.Facts().Losses, other.Facts().Losses)
	})
}

// A lost node that has joined again is remembered, no matter how many others were lost since. It
// may have inherited sessions, and messages that were sent to it before its loss still have to find
// their heirs.
func TestNodesThatAreThereAreNotForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "survivor", "back")
		sm := (*stateMachine)(n.clusterNode)
		n.b.life = n.context
		sm.NodeDown(5, Node{Name: "back"}, "survivor")
		sm.NodeUp(6, Node{Name: "back"})
		queue := n.forwarder.peer("back")
		for i := range uint64(2 * fsm.LostNodesKept) {
			node := Node{Name: fmt.Sprint("pod-", i)}
			sm.NodeUp(10+2*i, node)
			sm.NodeDown(11+2*i, node, "survivor")
			synctest.Wait()
		}
		require.Contains(t, n.state.Facts().Losses, "back")
		require.Same(t, queue, n.forwarder.peer("back"))
		require.Len(t, n.state.Facts().Losses, fsm.LostNodesKept+1)
	})
}

// An inherited session remembers which messages it has, to recognise those that come back from the
// lost node. This is deleted when no more messages can come back.
func TestWhatAnAdoptedSessionHadIsForgottenInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t)
		n.b.life = n.context
		s, later := n.b.newSession("s"), n.b.newSession("later")
		s.mu.Lock()
		for i := range uint64(1000) {
			s.markSeen(&core.Entry{Msg: &core.Message{ID: msgID{Number: i}}})
		}
		s.watermarks = map[stream]uint64{{1, "p"}: 3}
		s.mu.Unlock()
		time.Sleep(rerouteTimeout / 2)
		later.mu.Lock()
		later.markSeen(&core.Entry{Msg: &core.Message{ID: msgID{Number: 1}}})
		later.mu.Unlock()
		had := func(s *session) int {
			synctest.Wait()
			s.mu.Lock()
			defer s.mu.Unlock()
			return len(s.seen) + len(s.watermarks)
		}
		require.Equal(t, 1001, had(s))
		time.Sleep(rerouteTimeout/2 + time.Second)
		require.Zero(t, had(s))
		require.Equal(t, 1, had(later))
		time.Sleep(rerouteTimeout)
		require.Zero(t, had(later))

	})
}
