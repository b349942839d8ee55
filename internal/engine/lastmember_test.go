package engine

import (
	"context"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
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
	return newAnswer(relayTaken), nil
}

// Guarantee 7: another node has chosen this one for a shared group. The last member here leaves
// just after this node has counted it. The message must go to the member on another node.
func TestMessageIsPassedOnIfTheLastMemberLeavesMeanwhile(t *testing.T) {
	const name = "$share/g/t"
	n := newSending(t, "x", "y")
	defer n.cancel()
	others := asked{n.replicator.(idle), make(chan string, 1)}
	n.replicator = others
	n.state.SetRoute("y", name, fsm.Members{All: 1, Keep: 1})
	m := n.member("m", name)
	batch := appendForward(newBatchBuffer(),
		&routed{packet: &packets.Publish{TopicName: "t", QoS: 1}, publisher: "p"}, []string{name})

	g, accepted := n.b.groups.get(name), make(chan error, 1)
	g.mu.Lock()
	go (*stateMachine)(n.clusterNode).Receive("x", batch, func(err error) { accepted <- err })
	awaitCallOf(t, "(*group).count")
	m.subs[name].ended = true
	n.b.groups.mu.Lock()
	delete(n.b.groups.byName, name)
	n.b.groups.mu.Unlock()
	n.b.index.Remove(g.filter, g)
	g.mu.Unlock()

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
			a := newPending(nil)
			a.add()
			n.deliverHeld(heldMessage{msg: msg, group: name, wait: a})
		},
	} {
		t.Run(what, func(t *testing.T) {
			n := newSending(t)
			defer n.cancel()
			var searching sync.WaitGroup
			defer searching.Wait()
			n.b.groups.mu.Lock()
			defer n.b.groups.mu.Unlock()
			searching.Go(func() { search(n) })
			awaitCallOf(t, "(*groups).get")
			require.Equal(t, int64(1), n.routing.active[0].Load())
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
		m := n.b.newSession("m")
		sub, err := n.b.parseSubscription(&packets.Subscription{TopicFilter: name}, nil)
		require.NoError(t, err)
		sub.s = m
		_, err = m.subscribe(sub)
		require.NoError(t, err)
		m.online.Store(connected)
		sc := n.b.newBatch()
		sc.routed.begin(&packets.Publish{TopicName: "t", QoS: 1}, "p", nil, sc)
		sc.routed.origin = &core.Origin{Will: 3, Again: 1}
		require.Equal(t, connected, n.b.deliverMember(sc, sub, name))
		sc.release()
		n.cancel()
	}
}
