package node

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// refusing is a node whose shared store fails. Member m1 of a group has got a QoS 2 message, which
// the node has refused, because it could not store the message.
type refusing struct {
	*sending
	store *failingStore
	m1    *engine.Session
}

// repetition is the origin of the message when its publisher sends it again.
var repetition = &core.Origin{PacketID: 7, At: 9, Again: 5}

const refusedGroup = "$share/g/t"

// whileRefusing calls fn in virtual time.
func whileRefusing(t *testing.T, fn func(t *testing.T, n refusing)) {
	synctest.Test(t, func(t *testing.T) {
		n := refusing{sending: newSending(t, "x"), store: new(failingStore)}
		n.store.fails.Store(true)
		log := kv.NewFencedWriter(n.store, n.b.Internals().Log, nil, nil)
		*log.Internals().ProposeDedup = func([][]byte, *ack.Pending) {}
		shareLog(n.clusterNode, log)
		*n.Member.Internals().Replicator = agreeing{n.Replicator().(idle)}
		ctx, cancel := context.WithCancel(t.Context())
		go log.Run(ctx)
		go n.logStore.Run(ctx)
		n.State().Facts().Placements["m1"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
		n.m1 = n.member("m1", refusedGroup)
		n.m1.Internals().Mu.Lock()
		n.m1.Internals().SetDurable(true)
		n.m1.Internals().Mu.Unlock()
		r := engine.RoutedFixture{
			Packet: &packets.Publish{TopicName: "t", QoS: 2},
			ID:     engine.MsgID{Origin: 4, Number: 2}, Publisher: "p", Durability: ack.DurabilityQuorum,
			Origin: &core.Origin{PacketID: 7, At: 3},
		}.Build()
		var result error
		(*stateMachine)(n.clusterNode).Receive("x",
			engine.AppendForward(forward.NewBatchBuffer(), r, []string{refusedGroup}), func(err error) { result = err })
		time.Sleep(2 * kv.FailureTimeout)
		synctest.Wait()
		require.Error(t, result)
		fn(t, n)
		cancel()
		(*n.Member.Internals().Cancel)()
		n.Member.Internals().Wg.Wait()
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
				members := []*engine.Session{n.m1, n.member("m2", refusedGroup)}
				if leaves {
					n.m1.End()
					members = members[1:]
				}
				n.store.fails.Store(false)
				time.Sleep(2 * engine.RedeliverTimeout)
				has, err := n.hasDelivered(t.Context(), 0, "p", repetition, refusedGroup)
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
				require.Len(t, n.State().Facts().Sessions["m"].Entries, 1)
				if lent {
					m.Internals().RedeliverGroups()
				}
				go m.End() // for example by a CONNECT with Clean Start
				synctest.Wait()
				time.Sleep(engine.RedeliverTimeout / 2)
				n.logStore.Internals().Propose()
				require.Len(t, n.take(), 1, "x has not accepted it yet")
				require.NotNil(t, n.State().Facts().Sessions["m"],
					"if this node is lost now, nobody has the message")
				time.Sleep(engine.RedeliverTimeout)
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
		m := n.keptMember(fsm.Members{All: 1, Queuing: 1})
		go m.End()
		synctest.Wait()
		sent := n.take()
		require.Len(t, sent, 1)
		go sent[0].done(&errs.Error{ReasonCode: packets.ImplementationSpecificError})
		time.Sleep(time.Second)
		synctest.Wait()
		n.logStore.Internals().Propose()
		again := len(n.take())
		require.True(t, again > 0 || n.State().Facts().Sessions["m"] != nil,
			"the message is neither sent again nor kept")
		time.Sleep(2 * engine.RedeliverTimeout)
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
func (s *sending) keptMember(others fsm.Members) *engine.Session {
	s.t.Helper()
	*s.Member.Internals().Replicator = alone{s.Replicator().(idle), s.State()}
	s.State().Facts().Placements["m"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 3}
	s.State().SetRoute("x", refusedGroup, others)
	m := s.member("m", refusedGroup)
	*m.Internals().Expiry, *m.Internals().Epoch = 60, 3
	m.Internals().SetDurable(true)
	m.LogMeta()
	m.Queue().Push(core.Entry{
		Msg: &core.Message{TopicName: "t", QoS: 1}, QoS: 1, Share: refusedGroup,
	})
	s.logStore.Internals().Propose()
	return m
}
