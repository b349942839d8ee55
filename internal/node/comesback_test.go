package node

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/packets"
)

// sending is a node on which publishers send messages to other nodes.
type sending struct {
	*clusterNode
	t    *testing.T
	sent *forwardedBatches
	acks atomic.Int64
}

func newSending(t *testing.T, others ...string) *sending {
	t.Helper()
	n := newAgreed(t).n
	n.Member.Internals().Up.Store(true)
	for _, node := range append(others, "self") {
		n.State().Enter(node, fsm.Member{})
	}
	return &sending{clusterNode: n, t: t, sent: n.Replicator().(idle).forwarded}
}

// publish sends one message to a node, in a batch of its own, and expects that it is acknowledged
// with success.
func (s *sending) publish(to, payload string) { s.publishThen(to, payload, packets.Success) }

// publishThen is publish for a message that is acknowledged with another reason code.
func (s *sending) publishThen(to, payload string, want packets.ReasonCode) {
	sc := s.b.NewBatch()
	p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte(payload)}
	sc.Routed().Internals().Begin(&p, "publisher", nil, sc)
	*sc.Routed().Internals().RoutedIndex = s.Member.Internals().BegunAt.Load()
	s.Forwarder.Peer(to).Send(sc, nil)
	a := sc.Routed().Wait()
	a.OnDone(func(code packets.ReasonCode) {
		require.Equal(s.t, want, code)
		s.acks.Add(1)
	})
	sc.Release()
	a.Finish(packets.Success)
}

// take returns the batches that were forwarded since the last call.
func (s *sending) take() []forwardedBatch {
	s.sent.mu.Lock()
	defer s.sent.mu.Unlock()
	list := s.sent.list
	s.sent.list = nil
	return list
}

// accepted accepts batches, all of which must have been sent to the same node, and returns their
// payloads.
func (s *sending) accepted(node string, batches []forwardedBatch) (payloads []string) {
	s.t.Helper()
	for _, f := range batches {
		require.Equal(s.t, node, f.node)
		payloads = append(payloads, f.payloads(s.t)...)
		f.done(nil)
	}
	return payloads
}

// Guarantee 8: two messages were sent to a node that is lost. The node restarts, and is lost again
// while the first message waits for it. Both messages then go to the heir, in their order.
func TestWhatComesBackStaysInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y")
		n.publish("x", "1")
		n.publish("x", "2")
		batches := n.take()
		n.State().Facts().Failures["x"] = lostAt(9, "x") // it was back at once
		batches[0].fail()
		n.State().ChangeForTest(func(f fsm.Facts) { f.Failures["x"] = lostAt(11, "y") }) // lost again
		batches[1].fail()
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, []string{"1", "2"}, n.accepted("y", n.take()))
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 8: messages that a lost node had not accepted are sent to its heir, before newer
// messages. They are marked as messages for the inherited sessions.
func TestWhatComesBackGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y")
		n.publish("x", "1")
		n.publish("x", "2")
		batches := n.take()
		(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "y")
		n.publish("y", "3")
		for _, f := range batches {
			f.fail()
		}
		batches = n.take()
		require.Equal(t, []string{"1", "2", "3"}, n.accepted("y", batches))
		require.EqualValues(t, 3, n.acks.Load())
		id, r, err := forward.OpenBatch(batches[0].buf)
		require.NoError(t, err)
		require.Equal(t, uint64(9), id.Index)
		var f engine.Forwarded
		f.Read(r, 0)
		require.Equal(t, uint64(9), f.FailoverIndex)
		(*n.Member.Internals().Cancel)()
	})
}

// Guarantee 8: x is lost, and then its heir y, before y was sent none, one or both of the messages
// that x had not accepted. In each case, z gets all messages in their order, each for the sessions
// of the node that it was sent to first.
func TestWhatComesBackFromALostHeirGoesFirst(t *testing.T) {
	for before := range 3 {
		t.Run(fmt.Sprint("after ", before), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSending(t, "x", "y", "z")
				n.publish("x", "1")
				n.publish("x", "2")
				fromX := n.take()
				(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "y")
				n.publish("y", "3")
				for _, f := range fromX[:before] {
					f.fail()
				}
				toY := n.take()
				(*stateMachine)(n.clusterNode).NodeDown(11, membership.Node{Name: "y"}, "z")
				n.publish("z", "4")
				for _, f := range fromX[before:] {
					f.fail()
				}
				var toZ []forwardedBatch
				for on := slices.Concat(toY, n.take()); len(on) > 0; on = on[1:] {
					if on[0].node == "z" {
						toZ = append(toZ, on[0])
						continue
					}
					on[0].fail()
					on = append(on, n.take()...)
				}
				require.Equal(t, []string{"1", "2", "3", "4"}, n.accepted("z", toZ))
				var lost []uint64
				for _, f := range toZ {
					lost = append(lost, f.inherited(t)...)
				}
				require.Equal(t, []uint64{9, 9, 11, 0}, lost)
				synctest.Wait()
				require.EqualValues(t, 4, n.acks.Load())
				(*n.Member.Internals().Cancel)()
				n.Member.Internals().Wg.Wait()
			})
		})
	}
}

// If a message cannot be forwarded because this node is stopping, its publisher gets an error at
// once.
func TestForwardWhileStopping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newAgreed(t).n
		*n.Member.Internals().Replicator = idle{} // closed
		sc := n.b.NewBatch()
		p := packets.Publish{TopicName: "t", QoS: 1}
		sc.Routed().Internals().Begin(&p, "publisher", nil, sc)
		*sc.Routed().Internals().RoutedIndex = n.Member.Internals().BegunAt.Load()
		n.Forwarder.Peer("x").Send(sc, nil)
		a, code := sc.Routed().Wait(), packets.Success
		a.OnDone(func(c packets.ReasonCode) { code = c })
		sc.Release()
		a.Finish(packets.Success)
		n.Member.Internals().Wg.Wait()
		require.Equal(t, packets.ServerShuttingDown, code)
		require.NoError(t, n.Forwarder.Peer("x").Internals().Await(t.Context(), func() bool { return true }))
		(*n.Member.Internals().Cancel)()
	})
}

// Guarantee 2: a message was sent to x, which has restarted before it accepted the message. x wants
// to hand over a session, and asks this node to send everything first. This node has not heard of
// the restart yet. Its answer must wait until the message has been sent again, and tell x to wait
// for it.
func TestRestartedNodeGetsWhatItWasSentBeforeItHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		n.publish("x", "1")
		batches := n.take()
		var answer []byte
		go func() {
			answer, _ = (*stateMachine)(n.clusterNode).Serve(t.Context(), "x",
				codec.AppendUint(membership.NewRequest(membership.CallFlush), 9))
		}()
		synctest.Wait()
		(*stateMachine)(n.clusterNode).NodeUp(9, membership.Node{Name: "x"})
		time.Sleep(time.Second)
		synctest.Wait()
		require.Nil(t, answer)
		batches[0].fail()
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, codec.AppendUint(codec.AppendUint(record.New(), 9), 2), answer)
		require.Equal(t, []string{"1"}, n.accepted("x", n.take()))
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}
