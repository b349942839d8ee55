package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/membership"
)

// Guarantee 8: a node restarts. It is sent again what its earlier run had not accepted. A newer
// message waits until all of this has left, also if the first part has already been accepted.
func TestWhatARestartedNodeIsSentAgainGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		n.finishChange(8)
		for _, payload := range []string{"1", "2", "3", "4"} {
			n.publish("x", payload)
		}
		batches := n.take()
		(*stateMachine)(n.clusterNode).NodeUp(9, membership.Node{Name: "x"})
		n.publish("x", "5")
		var got []string
		for _, part := range [][]forwardedBatch{batches[:2], batches[2:]} {
			for _, f := range part {
				f.fail()
			}
			time.Sleep(time.Second)
			synctest.Wait()
			got = append(got, n.accepted("x", n.take())...)
			synctest.Wait()
		}
		got = append(got, n.accepted("x", n.take())...)
		require.Equal(t, []string{"1", "2", "3", "4", "5"}, got)
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantees 4 and 5: a session leaves a node that has just restarted. Before, the node asks for
// all messages that were sent there, also to its earlier run. If the session left without some of
// them, they would be lost.
func TestSessionWaitsForWhatItsRestartedNodeIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		n.finishChange(8)
		for _, payload := range []string{"1", "2", "3"} {
			n.publish("x", payload)
		}
		batches := n.take()
		(*stateMachine)(n.clusterNode).NodeUp(9, membership.Node{Name: "x"})
		var last forward.BatchID
		go func() { last, _ = n.Forwarder.Internals().FlushTo(t.Context(), "x", 9) }()
		for _, part := range [][]forwardedBatch{batches[:2], batches[2:]} {
			time.Sleep(time.Second)
			synctest.Wait()
			require.Zero(t, last)
			for _, f := range part {
				f.fail()
			}
		}
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, forward.BatchID{Index: 9, Number: 4}, last)
		require.Equal(t, []string{"1", "2", "3"}, n.accepted("x", n.take()))
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 8: x is lost, and then its heir, before what x had not accepted has come back. That
// goes to the heir of the heir, before newer messages.
func TestWhatALostHeirWasToGetGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y", "z")
		n.publish("x", "1")
		n.publish("x", "2")
		batches := n.take()
		(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "y")
		(*stateMachine)(n.clusterNode).NodeDown(11, membership.Node{Name: "y"}, "z")
		n.publish("z", "3")
		synctest.Wait()
		for _, f := range batches {
			f.fail()
		}
		require.Equal(t, []string{"1", "2", "3"}, n.accepted("z", n.take()))
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 8: the same, if the heir of the heir is this node. The sessions that it adopts collect
// newer messages until the older ones have come back.
func TestAdoptionWaitsForWhatALostHeirWasToGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y")
		go n.failovers.run()
		n.publish("x", "1")
		batches := n.take()
		(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "y")
		(*stateMachine)(n.clusterNode).NodeDown(11, membership.Node{Name: "y"}, "self")
		synctest.Wait()
		require.Less(t, n.failovers.done.Load(), uint64(11))
		batches[0].fail()
		require.EqualValues(t, 1, n.acks.Load())
		require.Equal(t, uint64(11), n.failovers.done.Load())
		(*n.Member.Internals().Cancel)()
	})
}

// Guarantee 8: while a message is being routed to a node, that node is lost. The publisher's next
// message is for the heir, and waits until the heir has been sent the first one.
func TestWhatIsBeingRoutedToALostNodeGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y")
		routing := n.Routing().Enter()
		(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "y")
		synctest.Wait()
		n.publish("x", "1")
		n.publish("y", "2")
		synctest.Wait()
		require.Empty(t, n.take())
		n.Routing().Leave(routing)
		synctest.Wait()
		require.Equal(t, []string{"1", "2"}, n.accepted("y", n.take()))
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 5: y inherits the sessions of x. A message for them waits until what x had not accepted
// has been sent. Meanwhile y is lost, so that z inherits the sessions, and comes back. The message
// goes to z, behind the earlier one. A message for new subscribers on y goes there.
func TestWhatWaitedForALostHeirGoesToTheNextOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y", "z")
		n.publish("x", "1")
		fromX := n.take()
		(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "x"}, "y")
		n.publish("y", "2")
		(*stateMachine)(n.clusterNode).NodeDown(11, membership.Node{Name: "y"}, "z")
		(*stateMachine)(n.clusterNode).NodeUp(12, membership.Node{Name: "y"})
		n.publish("y", "new")
		n.publish("z", "3")
		fromX[0].fail()
		time.Sleep(time.Second)
		synctest.Wait()
		got := make(map[string][]string)
		for batches := n.take(); len(batches) > 0; batches = n.take() {
			for _, f := range batches {
				got[f.node] = append(got[f.node], n.accepted(f.node, []forwardedBatch{f})...)
			}
			synctest.Wait()
		}
		require.Equal(t, map[string][]string{"y": {"new"}, "z": {"1", "2", "3"}}, got)
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 8: messages of one lost node are about to be sent to the heir, when another node is
// lost. They wait for what comes back from that one.
func TestWhatHasComeBackWaitsForTheNextLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y", "z")
		n.publish("x", "1")
		n.publish("y", "2")
		batches := n.take()
		(*stateMachine)(n.clusterNode).NodeDown(9, membership.Node{Name: "y"}, "z")
		r := &*n.Forwarder.Internals().Rerouting
		r.Internals().Mu.Lock()
		*r.Internals().Busy = true // run has taken the messages, and does not know of the loss
		r.Internals().Mu.Unlock()
		early := []forward.ReturnedBatch{{From: n.Forwarder.Peer("x"), Batch: forward.OutgoingBatchFixture{Buf: batches[0].buf, RoutedIndex: 0}.Build()}}
		require.True(t, r.Internals().Interrupt(early))
		synctest.Wait()
		require.Empty(t, n.take())
		require.Len(t, r.Internals().Returned, 1)
		batches[1].fail()
		synctest.Wait()
		require.Empty(t, r.Internals().Returned)
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}
