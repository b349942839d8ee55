package node

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: x and z are lost several times, and inherit from each other. A sender learns of all
// this at once. A message that it had sent to x must go to the nodes that now have the sessions
// which were on x at that time.
func TestMessageIsForTheHeirsOfTheLossItWasSentBefore(t *testing.T) {
	n := newSending(t, "x", "y", "z")
	sm := (*stateMachine)(n.clusterNode)
	sm.NodeDown(9, membership.Node{Name: "x"}, "z")
	sm.NodeUp(15, membership.Node{Name: "x"})
	sm.NodeDown(18, membership.Node{Name: "z"}, "x")
	sm.NodeDown(20, membership.Node{Name: "x"}, "y")
	sm.NodeUp(30, membership.Node{Name: "x"})
	sm.NodeUp(40, membership.Node{Name: "x"}) // it began anew at once
	sm.NodeUp(41, membership.Node{Name: "z"})
	sm.NodeDown(50, membership.Node{Name: "x"}, "y")
	for name, tc := range map[string]struct {
		sent  uint64
		heirs []string
		index uint64
	}{
		"before all":                       {8, []string{"y"}, 9}, // by way of z, and of x again
		"routed before the loss":           {9, []string{"y"}, 9},
		"routed before, and late":          {14, []string{"y"}, 9},
		"when it was back":                 {15, []string{"y"}, 20},
		"before the second loss":           {19, []string{"y"}, 20},
		"routed before the second loss":    {29, []string{"y"}, 20},
		"when it was back the second time": {30, []string{"y"}, 40},
		"before it began anew":             {39, []string{"y"}, 40},
		"when it had begun anew":           {40, []string{"y"}, 50},
		"long after it had begun anew":     {44, []string{"y"}, 50},
	} {
		for _, restored := range []bool{false, true} {
			if restored {
				write, err := sm.Snapshot()
				require.NoError(t, err)
				var b bytes.Buffer
				require.NoError(t, write(&b))
				n = newSending(t)
				sm = (*stateMachine)(n.clusterNode)
				require.NoError(t, sm.Restore(&b))
			}
			heirs, index := n.State().SuccessorsOf("x", tc.sent)
			require.Equal(t, tc.index, index, name)
			require.Equal(t, tc.heirs, heirs, name)
		}
	}
}

// If a node is lost again and again, only the last losses are remembered.
func TestLossesOfANodeAreBounded(t *testing.T) {
	n := newSending(t, "x", "y")
	sm := (*stateMachine)(n.clusterNode)
	for index := uint64(10); index < 400; index += 2 {
		sm.NodeDown(index, membership.Node{Name: "x"}, "y")
		sm.NodeUp(index+1, membership.Node{Name: "x"})
	}
	require.Len(t, n.State().Facts().Failures["x"], fsm.MaxFailures)
	require.EqualValues(t, 398, n.State().Facts().Failures["x"][fsm.MaxFailures-1].Index)
}

// x and z are lost, and each was the heir of the other. Messages that neither has accepted go to y,
// which has inherited from both. The queues for x and z must not wait for each other.
func TestLostNodesThatWereEachOthersHeirsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y", "z")
		n.finishChange(4)
		n.publish("x", "1")
		n.publish("z", "2")
		n.publish("x", "3")
		sent := n.take()
		sm := (*stateMachine)(n.clusterNode)
		sm.NodeDown(9, membership.Node{Name: "x"}, "z")
		sm.NodeUp(15, membership.Node{Name: "x"})
		sm.NodeDown(18, membership.Node{Name: "z"}, "x")
		sm.NodeDown(20, membership.Node{Name: "x"}, "y")
		for _, f := range sent {
			f.fail()
		}
		synctest.Wait()
		require.ElementsMatch(t, []string{"1", "2", "3"}, n.accepted("y", n.take()))
		synctest.Wait()
		require.EqualValues(t, 3, n.acks.Load())
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// A node that restarts is its own heir. If it restarts twice, messages for its earlier runs are
// sent to the current one, and do not wait for each other.
func TestNodeThatBeganAnewTwiceDoesNotWaitForItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		n.finishChange(9)
		n.publish("x", "1")
		sent := n.take()
		sm := (*stateMachine)(n.clusterNode)
		sm.NodeUp(9, membership.Node{Name: "x"})
		sm.NodeUp(12, membership.Node{Name: "x"})
		sent[0].fail()
		time.Sleep(time.Second)
		synctest.Wait()
		require.Equal(t, []string{"1"}, n.accepted("x", n.take()))
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}

// Guarantee 4: the cluster declares this node lost, and it joins again. It still has messages that
// it routed before the loss, in several queues. It must not send them to anyone, because their
// publishers may have sent them again through other nodes and completed the exchange. The
// publishers here get an error.
func TestWhatWasRoutedBeforeTheNodeWasGivenUpIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x", "y", "z")
		sm := (*stateMachine)(n.clusterNode)
		sm.NodeUp(2, *n.Member.Internals().Self)
		n.publishThen("x", "on its way to x, which is lost", packets.ServerUnavailable)
		toGroup := forward.GroupPick{
			Groups: []string{"$share/g/t"}, Msg: &core.Message{TopicName: "t", QoS: 1},
			Wait: ack.NewPending(nil),
		}
		n.Forwarder.Peer("x").Internals().Forward(forward.OutgoingBatchFixture{Buf: forward.NewBatchBuffer(), RoutedIndex: 2, Picks: []forward.GroupPick{toGroup}}.Build())
		batches := n.take()
		require.Len(t, batches, 2)
		n.Forwarder.Peer("z").Internals().Hold()
		n.publishThen("z", "held up", packets.ServerUnavailable)
		sm.NodeDown(5, membership.Node{Name: "x"}, "y")
		sm.NodeDown(6, *n.Member.Internals().Self, "y")
		sm.NodeUp(9, *n.Member.Internals().Self)
		n.State().SetRoute("z", "$share/g/t", fsm.Members{All: 1, Online: 1})
		n.publish("z", "new")
		batches[0].fail()
		batches[1].fail()
		n.Forwarder.Peer("z").Internals().Release()
		synctest.Wait()
		require.Equal(t, []string{"new"}, n.accepted("z", n.take()))
		require.EqualValues(t, 3, n.acks.Load(), "the publishers of the others are told")
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
	})
}
