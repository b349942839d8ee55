package node

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a member's session ends, x does not accept its message for a long time, and the
// client connects again. The new session would replace the record that has the only stored copy of
// the message. So the client is refused until x has accepted the message.
func TestNewSessionWaitsUntilTheGroupHasWhatTheLastOneLeft(t *testing.T) {
	connects := map[string]func(context.Context, *testNode) error{
		"to another node": func(ctx context.Context, n *testNode) error {
			_, err := n.offer(ctx, "m", 4, true, false)
			return err
		},
		"to this node": func(ctx context.Context, n *testNode) error {
			old, err := n.currentSession(ctx, "m", true)
			if err == nil {
				_, _, err = n.b.Internals().TakeSession(ctx, "m", fsm.Creator{}, old, true, false)
			}
			return err
		},
		"while the session ends": func(ctx context.Context, n *testNode) error {
			_, _, err := n.b.Internals().TakeSession(ctx, "m", fsm.Creator{}, n.b.Sessions().Wake("m"), true, false)
			return err
		},
	}
	for where, connect := range connects {
		for how, ended := range map[string]bool{"has ended": true, "clean start": false} {
			t.Run(where+"/"+how, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { connectDuringRedelivery(t, ended, connect) })
			})
		}
	}
}

func connectDuringRedelivery(t *testing.T, ended bool,
	connect func(context.Context, *testNode) error,
) {
	n := newTestNode(t, "x")
	defer n.cancelAndWait()
	m := n.storedMember(fsm.Members{All: 1, Online: 1})
	n.register(m)
	if ended {
		m.End()
	}
	n.State().Facts().Placements["m"].Epoch = 4
	attempt := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 3*engine.RedeliverTimeout)
		defer cancel()
		return connect(ctx, n)
	}
	isStored := func() bool {
		n.proposeChanges()
		return n.State().Facts().Sessions()["m"] != nil
	}

	err := attempt()
	time.Sleep(time.Minute)
	require.True(t, isStored(), "if this node fails now, nobody has the message")
	require.ErrorContains(t, err, "still ending")
	require.Same(t, m, n.b.Sessions().Wake("m"))

	sent := n.takeBatches()
	require.Len(t, sent, 1)
	sent[0].done(nil)
	synctest.Wait()
	require.False(t, isStored())
	require.NoError(t, attempt())
}

// Guarantee 7: a session ends before the replicated log has got its latest changes, which replace
// all of it. The log must still have the message that x has not accepted.
func TestEndedSessionIsStoredWholeWhileItsMessagesAreReserved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer n.cancelAndWait()
		m := n.storedMember(fsm.Members{All: 1, Online: 1})
		setExpiry(m, 0) // as the CONNECT of a client does that resumes the session for the last time
		m.Internals().StoreOnConnect()
		m.End()
		n.proposeChanges()
		stored := n.State().Facts().Sessions()["m"]
		require.NotNil(t, stored)
		require.Len(t, stored.Entries, 1)
	})
}

// The cluster evicts this node just after a session has ended, and the node joins again. The
// session is now its successor's, so its client must not wait for this node any longer.
func TestEndOfASessionIsCompleteWhenItsNodeWasEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer n.cancelAndWait()
		n.finishChange(4)
		m := n.storedMember(fsm.Members{All: 1, Online: 1})
		lockSession(m)
		cleanUp := m.Internals().MarkEnded()
		unlockSession(m)
		n.State().Leave(5, "self")
		n.State().Enter("self", fsm.Member{Since: 6})
		n.finishChange(6)
		cleanUp()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, m.AwaitCleared(ctx))
	})
}

// Guarantee 7: the replicated log refuses the last changes of a session that has ended, and x has
// not accepted its message. The changes are proposed again.
func TestRefusedChangesOfAnEndedSessionAreRepeated(t *testing.T) {
	withRejection(t, errs.ErrNotReplicated, func(t *testing.T, n *testNode, c rejectingCluster) {
		m := n.persistentSession("m")
		lockSession(m)
		enterPhase(m, engine.PhaseEnded)
		unlockSession(m)
		n.replicate()
		c.err.Store(nil)
		time.Sleep(2 * engine.StoreRetryInterval)
		require.Equal(t, int32(1), c.accepted.Load())
	})
}

// The successor of an evicted node has the sessions that had ended there, and may have deleted
// them.
func TestEvictedNodeDoesNotWriteAnEndedSessionAgain(t *testing.T) {
	n := mirrorNode(t, new(emptyStore))
	s := n.newSession("m")
	*s.Internals().Phase = engine.PhaseEnded
	*s.Internals().Durable = true
	n.register(s)
	n.endTerm()
	_, err := n.RewriteSessions(t.Context(), "")
	require.NoError(t, err)
	require.Empty(t, n.SharedWriter().Lane("").Writer.Internals().Units())
}

// Many messages of an ended session were refused, and its client has returned. They are sent again
// without waiting for each other, so that the client waits for one round trip only.
func TestLeftMessagesAreRepeatedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		defer n.cancelAndWait()
		m := n.storedMember(fsm.Members{All: 1, Online: 1})
		for i := range uint64(100) {
			msg := &core.Message{TopicName: "t", QoS: 1, ID: engine.MsgID{Number: i + 1}}
			m.Queue().Push(core.Entry{Msg: msg, QoS: 1, Share: testGroup})
		}
		m.End()
		n.State().Facts().Placements["m"].Epoch = 4
		for _, err := range []error{&errs.Error{ReasonCode: packets.ServerUnavailable}, nil} {
			for sent := n.takeBatches(); len(sent) > 0; sent = n.takeBatches() {
				for _, batch := range sent {
					batch.done(err)
				}
				synctest.Wait()
			}
			time.Sleep(2 * kv.RetryInterval)
		}
		require.Zero(t, m.Queue().Reserved())
	})
}

// A batch has one result. A message whose client waits must not fail with one that waits for space.
func TestMessageOfAnEndedSessionHasABatchOfItsOwnKind(t *testing.T) {
	n := newTestNode(t, "x")
	batch := n.b.NewBatch()
	for _, fromEnded := range []bool{false, true} {
		n.b.Internals().PrepareRedelivery(batch, &core.Entry{Msg: &core.Message{TopicName: "t", QoS: 1}}, nil)
		batch.Routed().LimitToGroups()
		*batch.Routed().Internals().FromEnded = fromEnded
		n.Forwarder.Peer("x").Send(batch, []string{testGroup})
	}
	batch.Release()
	require.Len(t, n.takeBatches(), 2)
}

// Guarantees 4 and 7: the session of a member ends, and other members get its messages. Meanwhile
// the cluster evicts this node, which joins again and takes over the session with these messages.
// The end must not delete it.
func TestEvictedNodeDoesNotForgetWhatItRestores(t *testing.T) {
	for name, removed := range map[string]bool{"removed": true, "not removed": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				var proposed [][]byte
				n.useCluster(commandRecorder{n.stub(), &proposed})
				n.finishChange(4)
				n.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
				n.State().SetRoute("x", testGroup, fsm.Members{All: 1, Online: 1})
				m := n.subscriber("m", testGroup)
				makePersistent(m)
				m.Queue().Push(core.Entry{
					Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: testGroup,
				})
				n.proposeChanges()
				go m.End()
				synctest.Wait()
				if removed {
					n.State().Leave(5, "self")
					n.State().Enter("self", fsm.Member{Since: 6})
					n.finishChange(6)
				}
				count := func() int {
					n.sent.mu.Lock()
					defer n.sent.mu.Unlock()
					return len(proposed)
				}
				before := count()
				if !removed {
					n.takeBatches()[0].done(nil) // x accepts the message
				}
				synctest.Sleep(2 * engine.RedeliverTimeout)
				n.proposeChanges()
				require.Equal(t, removed, count() == before)
			})
		})
	}
}

// Guarantee 7: this node was sending a message to a member on a node that fails, and has taken over
// the member's session from the shared store, with the message. No other member may get it, even if
// no other node knows of it yet.
func TestSuccessorDoesNotChooseAgainWhatItHas(t *testing.T) {
	o := &core.Origin{PacketID: 7, At: 3}
	for name, has := range map[string]bool{"it has it": true, "it does not": false} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, "x", "y")
			n.State().SetRoute("y", testGroup, fsm.Members{All: 1, Online: 1})
			msg := &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: o}
			if has {
				n.RestoreSession(&engine.FailoverSession{ClientID: "m", Stored: &fsm.Session{Entries: []core.Entry{{
					Seq: 1, Fresh: true, Share: testGroup, QoS: 2, Msg: msg,
				}}}})
			}
			n.Forwarder.Internals().RedeliverGroups(forward.OutgoingBatchFixture{Picks: []forward.GroupPick{{
				Groups: []string{testGroup}, Wait: ack.NewPending(nil), Origin: o, Msg: msg,
			}}}.Build())
			require.Equal(t, has, len(n.takeBatches()) == 0)
		})
	}
}

// refusingNode is a node whose shared store fails. Member m1 of a group has got a QoS 2 message,
// which the node has refused, because it could not store the message.
type refusingNode struct {
	*testNode
	store *failingStore
	m1    *engine.Session
}

// repetition is the origin of the message when its publisher sends it again.
var repetition = &core.Origin{PacketID: 7, At: 9, Again: 5}

// whileRefusing calls fn in virtual time.
func whileRefusing(t *testing.T, fn func(t *testing.T, n refusingNode)) {
	synctest.Test(t, func(t *testing.T) {
		n := refusingNode{testNode: newTestNode(t, "x"), store: new(failingStore)}
		n.store.fails.Store(true)
		log := useStore(n.clusterNode, n.store)
		n.useCluster(acceptingCluster{n.stub()})
		ctx, cancel := context.WithCancel(t.Context())
		go log.Run(ctx)
		go n.logStore.Run(ctx)
		n.State().Facts().Placements["m1"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
		n.m1 = n.subscriber("m1", testGroup)
		lockSession(n.m1)
		n.m1.Internals().SetDurable(true)
		unlockSession(n.m1)
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t", QoS: 2},
			ID:     engine.MsgID{Origin: 4, Number: 2}, Publisher: "p", Durability: ack.DurabilityQuorum,
			Origin: &core.Origin{PacketID: 7, At: 3},
		}.Build()
		var result error
		n.machine().Receive("x",
			batchOf(r, testGroup), func(err error) { result = err })
		synctest.Sleep(2 * kv.FailureTimeout)
		require.Error(t, result)
		fn(t, n)
		cancel()
		n.cancelAndWait()
		synctest.Wait()
	})
}

// Guarantee 7: the publisher of a refused message sends it again to another node, which asks
// whether the group has it. If so, exactly one member must have it, even if the first one has left
// since.
func TestGroupGetsWhatCouldNotBeStored(t *testing.T) {
	for name, leaves := range map[string]bool{"member stays": false, "member leaves": true} {
		t.Run(name, func(t *testing.T) {
			whileRefusing(t, func(t *testing.T, n refusingNode) {
				members := []*engine.Session{n.m1, n.subscriber("m2", testGroup)}
				if leaves {
					n.m1.End()
					members = members[1:]
				}
				n.store.fails.Store(false)
				time.Sleep(2 * engine.RedeliverTimeout)
				has, err := n.hasDelivered(t.Context(), 0, "p", repetition, testGroup)
				require.NoError(t, err)
				require.True(t, has)
				got := 0
				for _, m := range members {
					got += m.Queue().Len()
				}
				require.Equal(t, 1, got)
			})
		})
	}
}

type failingStore struct {
	kv.FencedStorage
	fails atomic.Bool
}

func (f *failingStore) CommitFenced(context.Context, []kv.Op, map[string]kv.Fence) ([]string, error) {
	if f.fails.Load() {
		return nil, errors.New("the store fails")
	}
	return nil, nil
}

// Guarantee 7: as long as the message is only in memory, this node must not tell another one that
// the group has it.
func TestGroupHasOnlyWhatIsStored(t *testing.T) {
	whileRefusing(t, func(t *testing.T, n refusingNode) {
		ctx, cancel := context.WithTimeout(t.Context(), groupQueryTimeout)
		defer cancel()
		_, err := n.hasDelivered(ctx, 0, "p", repetition, testGroup)
		require.Error(t, err)
	})
}

// Guarantee 7: a member has disconnected, and its message is on its way to x. Before x has accepted
// it, the member's session ends. The replicated log must keep the message until x has it, as it
// does if the message is not yet on its way when the session ends (control).
func TestSessionEndsWhileItsMessagesAreReserved(t *testing.T) {
	for name, reserved := range map[string]bool{"control": false, "on its way already": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				m := n.storedMember(fsm.Members{All: 1, Online: 1})
				require.Len(t, n.State().Facts().Sessions()["m"].Entries, 1)
				if reserved {
					redeliverGroups(m)
				}
				go m.End() // for example by a CONNECT with Clean Start
				synctest.Wait()
				time.Sleep(engine.RedeliverTimeout / 2)
				n.proposeChanges()
				require.Len(t, n.takeBatches(), 1, "x has not accepted it yet")
				require.NotNil(t, n.State().Facts().Sessions()["m"],
					"if this node fails now, nobody has the message")
				synctest.Sleep(engine.RedeliverTimeout)
			})
		})
	}
}

// Guarantee 7: a session ends, and x refuses its messages for a group, because it cannot read its
// members' sessions from the shared store at the moment.
func TestLeftMessageIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		m := n.storedMember(fsm.Members{All: 1, Queuing: 1})
		go m.End()
		synctest.Wait()
		sent := n.takeBatches()
		require.Len(t, sent, 1)
		go sent[0].done(&errs.Error{ReasonCode: packets.ImplementationSpecificError})
		synctest.Sleep(time.Second)
		n.proposeChanges()
		again := len(n.takeBatches())
		require.True(t, again > 0 || n.State().Facts().Sessions()["m"] != nil,
			"the message is neither sent again nor stored")
		synctest.Sleep(2 * engine.RedeliverTimeout)
	})
}
