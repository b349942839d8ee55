package node

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 8: two messages were sent to a node that fails. The node restarts, and fails again
// while the first message waits for it. Both messages then go to the successor, in their order.
func TestWhatComesBackStaysInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		n.publish("x", "1")
		n.publish("x", "2")
		batches := n.takeBatches()
		n.State().Facts().Failures["x"] = failureAt(9, "x") // it was back at once
		batches[0].fail()
		n.State().ChangeForTest(func(f fsm.Facts) { f.Failures["x"] = failureAt(11, "y") }) // lost again
		batches[1].fail()
		synctest.Sleep(time.Second)
		require.Equal(t, []string{"1", "2"}, n.accept("y", n.takeBatches()))
		n.wait()
	})
}

// Guarantee 8: messages that a failed node had not accepted are sent to its successor, before newer
// messages. They are marked as messages for the restored sessions.
func TestWhatComesBackGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		n.publish("x", "1")
		n.publish("x", "2")
		batches := n.takeBatches()
		n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
		n.publish("y", "3")
		for _, f := range batches {
			f.fail()
		}
		batches = n.takeBatches()
		require.Equal(t, []string{"1", "2", "3"}, n.accept("y", batches))
		require.EqualValues(t, 3, n.acks.Load())
		id, r, err := forward.OpenBatch(batches[0].buf)
		require.NoError(t, err)
		require.Equal(t, uint64(9), id.Index)
		var f engine.Forwarded
		f.Read(r, 0)
		require.Equal(t, uint64(9), f.FailoverIndex)
		n.cancel()
	})
}

// Guarantee 8: x fails, and then its successor y, before y was sent none, one or both of the
// messages that x had not accepted. In each case, z gets all messages in their order, each for the
// sessions of the node that it was sent to first.
func TestWhatComesBackFromAFailedSuccessorGoesFirst(t *testing.T) {
	for before := range 3 {
		t.Run(fmt.Sprint("after ", before), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x", "y", "z")
				n.publish("x", "1")
				n.publish("x", "2")
				fromX := n.takeBatches()
				n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
				n.publish("y", "3")
				for _, f := range fromX[:before] {
					f.fail()
				}
				toY := n.takeBatches()
				n.machine().NodeDown(11, membership.Node{Name: "y"}, "z")
				n.publish("z", "4")
				for _, f := range fromX[before:] {
					f.fail()
				}
				var toZ []forwardedBatch
				for on := slices.Concat(toY, n.takeBatches()); len(on) > 0; on = on[1:] {
					if on[0].node == "z" {
						toZ = append(toZ, on[0])
						continue
					}
					on[0].fail()
					on = append(on, n.takeBatches()...)
				}
				require.Equal(t, []string{"1", "2", "3", "4"}, n.accept("z", toZ))
				var lost []uint64
				for _, f := range toZ {
					lost = append(lost, f.failoverIndexes(t)...)
				}
				require.Equal(t, []uint64{9, 9, 11, 0}, lost)
				synctest.Wait()
				require.EqualValues(t, 4, n.acks.Load())
				n.cancelAndWait()
			})
		})
	}
}

// If a message cannot be forwarded because this node is stopping, its publisher gets an error at
// once.
func TestForwardWhileStopping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newBareNode(t).n
		n.useCluster(stubCluster{}) // closed
		n.BeginLeaving()
		batch := n.b.NewBatch()
		p := packets.Publish{TopicName: "t", QoS: 1}
		beginPublish(batch, &p, "publisher")
		n.stampRouted(batch)
		n.Forwarder.Peer("x").Send(batch, nil)
		a := batch.Routed().Wait()
		code := packets.Success
		a.OnDone(func(c packets.ReasonCode) { code = c })
		batch.Release()
		a.Finish(packets.Success)
		n.wait()
		require.Equal(t, packets.ServerShuttingDown, code)
		require.NoError(t, n.Forwarder.Peer("x").Internals().Await(t.Context(), func() bool { return true }))
		n.cancel()
	})
}

// Guarantee 2: a message was sent to x, which has restarted before it accepted the message. x wants
// to transfer a session, and asks this node to send everything first. This node has not heard of
// the restart yet. Its answer must wait until the message has been sent again, and tell x to wait
// for it.
func TestRestartedNodeGetsWhatItWasSentBeforeATransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.publish("x", "1")
		batches := n.takeBatches()
		var answer []byte
		go func() {
			answer, _ = n.machine().Serve(t.Context(), "x",
				codec.AppendUint(membership.NewRequest(membership.CallFlush), 9))
		}()
		synctest.Wait()
		n.machine().NodeUp(9, membership.Node{Name: "x"})
		synctest.Sleep(time.Second)
		require.Nil(t, answer)
		batches[0].fail()
		synctest.Sleep(time.Second)
		require.Equal(t, codec.AppendUint(codec.AppendUint(record.New(), 9), 2), answer)
		require.Equal(t, []string{"1"}, n.accept("x", n.takeBatches()))
		n.cancelAndWait()
	})
}

// Guarantee 8: a node restarts. It is sent again what its earlier run had not accepted. A newer
// message waits until all of this has left, even if the first part has already been accepted.
func TestWhatARestartedNodeIsSentAgainGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.finishChange(8)
		for _, payload := range []string{"1", "2", "3", "4"} {
			n.publish("x", payload)
		}
		batches := n.takeBatches()
		n.machine().NodeUp(9, membership.Node{Name: "x"})
		n.publish("x", "5")
		var got []string
		for _, part := range [][]forwardedBatch{batches[:2], batches[2:]} {
			for _, f := range part {
				f.fail()
			}
			synctest.Sleep(time.Second)
			got = append(got, n.accept("x", n.takeBatches())...)
			synctest.Wait()
		}
		got = append(got, n.accept("x", n.takeBatches())...)
		require.Equal(t, []string{"1", "2", "3", "4", "5"}, got)
		n.cancelAndWait()
	})
}

// Guarantees 4 and 5: a session leaves a node that has just restarted. Before, the node asks for
// all messages that were sent there, also to its earlier run. If the session left without some of
// them, they would be lost.
func TestSessionWaitsForWhatItsRestartedNodeIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.finishChange(8)
		for _, payload := range []string{"1", "2", "3"} {
			n.publish("x", payload)
		}
		batches := n.takeBatches()
		n.machine().NodeUp(9, membership.Node{Name: "x"})
		var last forward.BatchID
		go func() { last, _ = n.Forwarder.Internals().FlushTo(t.Context(), "x", 9) }()
		for _, part := range [][]forwardedBatch{batches[:2], batches[2:]} {
			synctest.Sleep(time.Second)
			require.Zero(t, last)
			for _, f := range part {
				f.fail()
			}
		}
		synctest.Sleep(time.Second)
		require.Equal(t, forward.BatchID{Index: 9, Number: 4}, last)
		require.Equal(t, []string{"1", "2", "3"}, n.accept("x", n.takeBatches()))
		n.cancelAndWait()
	})
}

// Guarantee 8: x fails, and then its successor, before what x had not accepted has come back. That
// goes to the successor of the successor, before newer messages.
func TestWhatAFailedSuccessorWasToGetGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y", "z")
		n.publish("x", "1")
		n.publish("x", "2")
		batches := n.takeBatches()
		n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
		n.machine().NodeDown(11, membership.Node{Name: "y"}, "z")
		n.publish("z", "3")
		synctest.Wait()
		for _, f := range batches {
			f.fail()
		}
		require.Equal(t, []string{"1", "2", "3"}, n.accept("z", n.takeBatches()))
		n.cancelAndWait()
	})
}

// Guarantee 8: the same, if the successor of the successor is this node. The sessions that it
// restores collect newer messages until the older ones have come back.
func TestFailoverWaitsForWhatAFailedSuccessorWasToGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		go n.failovers.run()
		n.publish("x", "1")
		batches := n.takeBatches()
		n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
		n.machine().NodeDown(11, membership.Node{Name: "y"}, "self")
		synctest.Wait()
		require.Less(t, n.failovers.done.Load(), uint64(11))
		batches[0].fail()
		require.EqualValues(t, 1, n.acks.Load())
		require.Equal(t, uint64(11), n.failovers.done.Load())
		n.cancel()
	})
}

// Guarantee 8: while a message is being routed to a node, that node fails. The publisher's next
// message is for the successor, and waits until the successor has been sent the first one.
func TestWhatIsBeingRoutedToAFailedNodeGoesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y")
		routing := n.Routing().Enter()
		n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
		synctest.Wait()
		n.publish("x", "1")
		n.publish("y", "2")
		synctest.Wait()
		require.Empty(t, n.takeBatches())
		n.Routing().Leave(routing)
		synctest.Wait()
		require.Equal(t, []string{"1", "2"}, n.accept("y", n.takeBatches()))
		n.cancelAndWait()
	})
}

// Guarantee 5: y takes over the sessions of x. A message for them waits until what x had not
// accepted has been sent. Meanwhile y fails, so that z takes over the sessions, and comes back. The
// message goes to z, behind the earlier one. A message for new subscribers on y goes there.
func TestWhatWaitedForAFailedSuccessorGoesToTheNextOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y", "z")
		n.publish("x", "1")
		fromX := n.takeBatches()
		n.machine().NodeDown(9, membership.Node{Name: "x"}, "y")
		n.publish("y", "2")
		n.machine().NodeDown(11, membership.Node{Name: "y"}, "z")
		n.machine().NodeUp(12, membership.Node{Name: "y"})
		n.publish("y", "new")
		n.publish("z", "3")
		fromX[0].fail()
		synctest.Sleep(time.Second)
		got := make(map[string][]string)
		for batches := n.takeBatches(); len(batches) > 0; batches = n.takeBatches() {
			for _, f := range batches {
				got[f.node] = append(got[f.node], n.accept(f.node, []forwardedBatch{f})...)
			}
			synctest.Wait()
		}
		require.Equal(t, map[string][]string{"y": {"new"}, "z": {"1", "2", "3"}}, got)
		n.cancelAndWait()
	})
}

// Guarantee 8: messages of one failed node are about to be sent to the successor, when another node
// fails. They wait for what comes back from that one.
func TestWhatHasComeBackWaitsForTheNextFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y", "z")
		n.publish("x", "1")
		n.publish("y", "2")
		batches := n.takeBatches()
		n.machine().NodeDown(9, membership.Node{Name: "y"}, "z")
		r := n.Forwarder.Internals().Rerouting
		r.Internals().Mu.Lock()
		*r.Internals().Busy = true // run has taken the messages, and does not know of the failure
		r.Internals().Mu.Unlock()
		early := []forward.ReturnedBatch{{From: n.Forwarder.Peer("x"), Batch: forward.OutgoingBatchFixture{Buf: batches[0].buf, RoutedIndex: 0}.Build()}}
		require.True(t, r.Internals().Interrupt(early))
		synctest.Wait()
		require.Empty(t, n.takeBatches())
		require.Len(t, r.Internals().Returned(), 1)
		batches[1].fail()
		synctest.Wait()
		require.Empty(t, r.Internals().Returned())
		n.cancelAndWait()
	})
}

// Guarantee 5: x and z fail several times, and take over from each other. A sender learns of all
// this at once. A message that it had sent to x must go to the nodes that now have the sessions
// which were on x at that time.
func TestMessageIsForTheSuccessorsOfTheFailureItWasSentBefore(t *testing.T) {
	n := newTestNode(t, "x", "y", "z")
	sm := n.machine()
	sm.NodeDown(9, membership.Node{Name: "x"}, "z")
	sm.NodeUp(15, membership.Node{Name: "x"})
	sm.NodeDown(18, membership.Node{Name: "z"}, "x")
	sm.NodeDown(20, membership.Node{Name: "x"}, "y")
	sm.NodeUp(30, membership.Node{Name: "x"})
	sm.NodeUp(40, membership.Node{Name: "x"}) // it began anew at once
	sm.NodeUp(41, membership.Node{Name: "z"})
	sm.NodeDown(50, membership.Node{Name: "x"}, "y")
	for name, tc := range map[string]struct {
		sent       uint64
		successors []string
		index      uint64
	}{
		"before all":                       {8, []string{"y"}, 9}, // by way of z, and of x again
		"routed before the failure":        {9, []string{"y"}, 9},
		"routed before, and late":          {14, []string{"y"}, 9},
		"when it was back":                 {15, []string{"y"}, 20},
		"before the second failure":        {19, []string{"y"}, 20},
		"routed before the second failure": {29, []string{"y"}, 20},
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
				n = newTestNode(t)
				sm = n.machine()
				require.NoError(t, sm.Restore(&b))
			}
			successors, index := n.State().SuccessorsOf("x", tc.sent)
			require.Equal(t, tc.index, index, name)
			require.Equal(t, tc.successors, successors, name)
		}
	}
}

// If a node fails again and again, only the last failures are remembered.
func TestFailuresOfANodeAreBounded(t *testing.T) {
	n := newTestNode(t, "x", "y")
	sm := n.machine()
	for index := uint64(10); index < 400; index += 2 {
		sm.NodeDown(index, membership.Node{Name: "x"}, "y")
		sm.NodeUp(index+1, membership.Node{Name: "x"})
	}
	require.Len(t, n.State().Facts().Failures["x"], fsm.MaxFailures)
	require.EqualValues(t, 398, n.State().Facts().Failures["x"][fsm.MaxFailures-1].Index)
}

// x and z fail, and each was the successor of the other. Messages that neither has accepted go to
// y, which has taken over from both. The queues for x and z must not wait for each other.
func TestFailedNodesThatWereEachOthersSuccessorsDoNotWaitForEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y", "z")
		n.finishChange(4)
		n.publish("x", "1")
		n.publish("z", "2")
		n.publish("x", "3")
		sent := n.takeBatches()
		sm := n.machine()
		sm.NodeDown(9, membership.Node{Name: "x"}, "z")
		sm.NodeUp(15, membership.Node{Name: "x"})
		sm.NodeDown(18, membership.Node{Name: "z"}, "x")
		sm.NodeDown(20, membership.Node{Name: "x"}, "y")
		for _, f := range sent {
			f.fail()
		}
		synctest.Wait()
		require.ElementsMatch(t, []string{"1", "2", "3"}, n.accept("y", n.takeBatches()))
		synctest.Wait()
		require.EqualValues(t, 3, n.acks.Load())
		n.cancelAndWait()
	})
}

// A node that restarts is its own successor. If it restarts twice, messages for its earlier runs
// are sent to the current one, and do not wait for each other.
func TestNodeThatRestartedTwiceDoesNotWaitForItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.finishChange(9)
		n.publish("x", "1")
		sent := n.takeBatches()
		sm := n.machine()
		sm.NodeUp(9, membership.Node{Name: "x"})
		sm.NodeUp(12, membership.Node{Name: "x"})
		sent[0].fail()
		synctest.Sleep(time.Second)
		require.Equal(t, []string{"1"}, n.accept("x", n.takeBatches()))
		n.cancelAndWait()
	})
}

// Guarantee 4: the cluster evicts this node, and it joins again. It still has messages that it
// routed before the failure, in several queues. It must not send them to anyone, because their
// publishers may have sent them again through other nodes and completed the exchange. The
// publishers here get an error.
func TestWhatWasRoutedBeforeTheNodeWasEvictedIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x", "y", "z")
		sm := n.machine()
		sm.NodeUp(2, n.identity())
		n.publishThen("x", "on its way to x, which fails", packets.ServerUnavailable)
		toGroup := forward.GroupPick{
			Groups: []string{"$share/g/t"}, Msg: &core.Message{TopicName: "t", QoS: 1},
			Wait: ack.NewPending(nil),
		}
		n.Forwarder.Peer("x").Internals().Forward(forward.OutgoingBatchFixture{Buf: forward.NewBatchBuffer(), RoutedIndex: 2, Picks: []forward.GroupPick{toGroup}}.Build())
		batches := n.takeBatches()
		require.Len(t, batches, 2)
		n.Forwarder.Peer("z").Internals().Hold()
		n.publishThen("z", "held up", packets.ServerUnavailable)
		sm.NodeDown(5, membership.Node{Name: "x"}, "y")
		sm.NodeDown(6, n.identity(), "y")
		sm.NodeUp(9, n.identity())
		n.State().SetRoute("z", "$share/g/t", fsm.Members{All: 1, Online: 1})
		n.publish("z", "new")
		batches[0].fail()
		batches[1].fail()
		n.Forwarder.Peer("z").Internals().Release()
		synctest.Wait()
		require.Equal(t, []string{"new"}, n.accept("z", n.takeBatches()))
		require.EqualValues(t, 3, n.acks.Load(), "the publishers of the others are told")
		n.cancelAndWait()
	})
}
