package node

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/forward"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// asked is a cluster whose other nodes give each message that is passed on to a member of its
// group.
type asked struct {
	idle
	nodes chan string
}

func (a asked) Call(_ context.Context, node string, _ []byte) ([]byte, error) {
	a.nodes <- node
	return membership.NewAnswer(relayTaken), nil
}

// Guarantee 7: another node has chosen this one for a shared group. The last member here leaves
// just after this node has counted it. The message must go to the member on another node.
func TestMessageIsPassedOnIfTheLastMemberLeavesMeanwhile(t *testing.T) {
	const name = "$share/g/t"
	n := newSending(t, "x", "y")
	defer (*n.Member.Internals().Cancel)()
	others := asked{n.Replicator().(idle), make(chan string, 1)}
	*n.Member.Internals().Replicator = others
	n.State().SetRoute("y", name, fsm.Members{All: 1, Queuing: 1})
	m := n.member("m", name)
	batch := engine.AppendForward(forward.NewBatchBuffer(),
		engine.RoutedFixture{Packet: &packets.Publish{TopicName: "t", QoS: 1}, Publisher: "p"}.Build(), []string{name})

	g, accepted := n.b.Groups().Get(name), make(chan error, 1)
	g.Internals().Mu.Lock()
	go (*stateMachine)(n.clusterNode).Receive("x", batch, func(err error) { accepted <- err })
	awaitCallOf(t, "(*Group).Count")
	*m.Internals().Subs[name].Internals().Ended = true
	n.b.Groups().Internals().Mu.Lock()
	delete(n.b.Groups().Internals().ByName, name)
	n.b.Groups().Internals().Mu.Unlock()
	n.b.Internals().Index.Remove(g.Internals().Filter, g)
	g.Internals().Mu.Unlock()

	require.NoError(t, <-accepted)
	require.Len(t, others.nodes, 1)
}

// Guarantee 7: a node looks for a member of a group among its own sessions, and among the routes of
// the other nodes. If a session moved between the two, the node would find none and drop the
// message. A move waits for the gate, so the search must be inside of it.
func TestNoMemberMovesDuringTheSearchForOne(t *testing.T) {
	const name = "$share/g/t"
	msg := &core.Message{TopicName: "t", QoS: 1}
	for what, search := range map[string]func(n *sending){
		"passed on": func(n *sending) { n.tryAllNodes(&relay{msg: msg, group: name}) },
		"held": func(n *sending) {
			a := ack.NewPending(nil)
			a.Add()
			n.deliverHeld(heldMessage{msg: msg, group: name, wait: a})
		},
	} {
		t.Run(what, func(t *testing.T) {
			n := newSending(t)
			defer (*n.Member.Internals().Cancel)()
			var searching sync.WaitGroup
			defer searching.Wait()
			n.b.Groups().Internals().Mu.Lock()
			defer n.b.Groups().Internals().Mu.Unlock()
			searching.Go(func() { search(n) })
			awaitCallOf(t, "(*Groups).Get")
			require.Equal(t, int64(1), n.Routing().Active())
		})
	}
}

// Guarantee 5: a member with QoS 0 gets no repetition of a will. That settles the will for the
// group. Otherwise the nodes would pass the will to each other until they refused it, and it would
// be published again for ever.
func TestRepeatedWillIsNotPassedAroundAmongMembersWithQoS0(t *testing.T) {
	const name = "$share/g/t"
	for _, connected := range []bool{true, false} {
		n := newSending(t)
		m := n.b.Internals().NewSession("m")
		sub, err := n.b.Internals().ParseSubscription(&packets.Subscription{TopicFilter: name}, nil)
		require.NoError(t, err)
		*sub.Internals().S = m
		_, err = m.Internals().Subscribe(sub)
		require.NoError(t, err)
		m.Internals().Online.Store(connected)
		sc := n.b.NewBatch()
		sc.Routed().Internals().Begin(&packets.Publish{TopicName: "t", QoS: 1}, "p", nil, sc)
		*sc.Routed().Internals().Origin = &core.Origin{Will: 3, Again: 1}
		require.Equal(t, connected, n.b.Internals().DeliverMember(sc, sub, name))
		sc.Release()
		(*n.Member.Internals().Cancel)()
	}
}
