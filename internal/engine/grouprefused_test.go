package engine

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// refusing is a node whose shared store fails. Member m1 of a group has got a QoS 2 message, which
// the node has refused, because it could not store the message.
type refusing struct {
	*sending
	store *failingStore
	m1    *session
}

// repetition is the origin of the message when its publisher sends it again.
var repetition = &core.Origin{PacketID: 7, At: 9, Again: 5}

const refusedGroup = "$share/g/t"

// whileRefusing calls fn in virtual time.
func whileRefusing(t *testing.T, fn func(t *testing.T, n refusing)) {
	synctest.Test(t, func(t *testing.T) {
		n := refusing{sending: newSending(t, "x"), store: new(failingStore)}
		n.store.fails.Store(true)
		log := newFencedWriter(n.store, n.b.log, nil, nil)
		log.proposeDedup = func([][]byte, *pending) {}
		shareLog(n.clusterNode, log)
		n.replicator = agreeing{n.replicator.(idle)}
		ctx, cancel := context.WithCancel(t.Context())
		go log.run(ctx)
		go n.logStore.run(ctx)
		n.state.Facts().Owners["m1"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 3}
		n.m1 = n.member("m1", refusedGroup)
		n.m1.mu.Lock()
		n.m1.setDurable(true)
		n.m1.mu.Unlock()
		r := &routed{
			packet: &packets.Publish{TopicName: "t", QoS: 2},
			id:     msgID{Origin: 4, Number: 2}, publisher: "p", durability: DurabilityQuorum,
			origin: &core.Origin{PacketID: 7, At: 3},
		}
		var result error
		(*stateMachine)(n.clusterNode).Receive("x",
			appendForward(newBatchBuffer(), r, []string{refusedGroup}), func(err error) { result = err })
		time.Sleep(2 * failureTimeout)
		synctest.Wait()
		require.Error(t, result)
		fn(t, n)
		cancel()
		n.cancel()
		n.wg.Wait()
		synctest.Wait()
	})
}

// Guarantee 7: the publisher of a refused message sends it again to another node, which asks
// whether the group has it. If so, exactly one member must have it, also if the first one has left
// since.
func TestGroupGetsWhatCouldNotBeStored(t *testing.T) {
	for name, leaves := range map[string]bool{"member stays": false, "member leaves": true} {
		t.Run(name, func(t *testing.T) {
			whileRefusing(t, func(t *testing.T, n refusing) {
				members := []*session{n.m1, n.member("m2", refusedGroup)}
				if leaves {
					n.m1.end()
					members = members[1:]
				}
				n.store.fails.Store(false)
				time.Sleep(2 * redeliverTimeout)
				has, err := n.hasDelivered(t.Context(), 0, "p", repetition, refusedGroup)
				require.NoError(t, err)
				require.True(t, has)
				got := 0
				for _, m := range members {
					got += m.queue.Len()
				}
				require.Equal(t, 1, got)
			})
		})
	}
}

type failingStore struct {
	FencedStorage
	fails atomic.Bool
}

func (f *failingStore) CommitFenced(context.Context, []Op, map[string]Fence) ([]string, error) {
	if f.fails.Load() {
		return nil, errors.New("the store fails")
	}
	return nil, nil
}

// Guarantee 7: as long as the message is only in memory, this node must not tell another one that
// the group has it.
func TestGroupHasOnlyWhatIsStored(t *testing.T) {
	whileRefusing(t, func(t *testing.T, n refusing) {
		ctx, cancel := context.WithTimeout(t.Context(), groupQueryTimeout)
		defer cancel()
		_, err := n.hasDelivered(ctx, 0, "p", repetition, refusedGroup)
		require.Error(t, err)
	})
}

// Guarantee 7: a member has disconnected, and its message is on its way to x. Before x has accepted
// it, the member's session ends. The replicated log must keep the message until x has it, as it
// does if the message is not yet on its way when the session ends (control).
func TestSessionEndsWhileItsMessagesAreLent(t *testing.T) {
	for name, lent := range map[string]bool{"control": false, "on its way already": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSending(t, "x")
				m := n.keptMember(fsm.Members{All: 1, Online: 1})
				require.Len(t, n.state.Facts().Sessions["m"].Entries, 1)
				if lent {
					m.redeliverGroups()
				}
				go m.end() // for example by a CONNECT with Clean Start
				synctest.Wait()
				time.Sleep(redeliverTimeout / 2)
				n.logStore.propose()
				require.Len(t, n.take(), 1, "x has not accepted it yet")
				require.NotNil(t, n.state.Facts().Sessions["m"],
					"if this node is lost now, nobody has the message")
				time.Sleep(redeliverTimeout)
				synctest.Wait()
			})
		})
	}
}

// Guarantee 7: a session ends, and x refuses its messages for a group, because it cannot read its
// members' sessions from the shared store at the moment.
func TestLeftMessageIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		m := n.keptMember(fsm.Members{All: 1, Keep: 1})
		go m.end()
		synctest.Wait()
		sent := n.take()
		require.Len(t, sent, 1)
		go sent[0].done(&Error{ReasonCode: packets.ImplementationSpecificError})
		time.Sleep(time.Second)
		synctest.Wait()
		n.logStore.propose()
		again := len(n.take())
		require.True(t, again > 0 || n.state.Facts().Sessions["m"] != nil,
			"the message is neither sent again nor kept")
		time.Sleep(2 * redeliverTimeout)
		synctest.Wait()
	})
}

// agreeing is idle, except that every command is agreed at once, without effect.
type agreeing struct{ idle }

func (agreeing) ProposeAsync(_ []byte, done func(any, error)) {
	if done != nil {
		done(nil, nil)
	}
}

// keptMember returns a member of a group with one message, which the replicated log has. Node x has
// other members.
func (s *sending) keptMember(others fsm.Members) *session {
	s.t.Helper()
	s.replicator = alone{s.replicator.(idle), s.state}
	s.state.Facts().Owners["m"] = &fsm.Owner{Node: "self", Home: "self", Epoch: 3}
	s.state.SetRoute("x", refusedGroup, others)
	m := s.member("m", refusedGroup)
	m.expiry, m.epoch = 60, 3
	m.setDurable(true)
	m.logMeta()
	m.queue.Push(core.Entry{
		Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: refusedGroup,
	})
	s.logStore.propose()
	return m
}
