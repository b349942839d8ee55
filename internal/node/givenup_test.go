package node

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/packets"
)

// A Replicator fails the commands that were proposed until NodeDown has returned, and applies later
// ones when the node has joined again. The node may then have inherited its own sessions, without
// these changes. All nodes would note that the sessions have had QoS 2 messages that they never
// get. See TestChaosOfOne with the seed 1798266998627768.

// Guarantee 5: changes that were encoded before the node was given up are proposed before NodeDown
// returns.
func TestChangesDoNotOutliveTheIncarnation(t *testing.T) {
	n := newSending(t)
	entered, resume, down := make(chan struct{}), make(chan struct{}), make(chan struct{})
	*n.Member.Internals().Replicator = proposer{n.Replicator().(idle), func([]byte) { // a goroutine that is suspended before it enqueues
		close(entered)
		<-resume
	}}
	n.lastingSession("m")
	go n.logStore.Internals().Propose()
	<-entered
	require.False(t, n.Member.Internals().Terms.Internals().Proposing.TryLock(), "the proposal does not hold the membership")
	go func() {
		(*stateMachine)(n.clusterNode).NodeDown(9, *n.Member.Internals().Self, "self")
		close(down)
	}()
	for lock := &*n.Member.Internals().Terms.Internals().Proposing; lock.TryRLock(); runtime.Gosched() { // until end waits
		lock.RUnlock()
		select {
		case <-down:
			close(resume)
			t.Fatal("NodeDown has returned, so the changes count for the next incarnation")
		default:
		}
	}
	require.Zero(t, n.Term())
	close(resume)
	<-down
}

// Guarantee 5: changes that were not proposed when the node was given up never are, and whoever
// waits for them gets an error.
func TestChangesOfANodeThatWasGivenUpAreVoid(t *testing.T) {
	for name, before := range map[string]func(*engine.Session){
		"session lives":     func(*engine.Session) {},
		"session has ended": (*engine.Session).End,
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			defer (*n.Member.Internals().Cancel)()
			before(n.lastingSession("m"))
			p := proposing{n.Replicator().(idle), new([][]byte)}
			*n.Member.Internals().Replicator = p
			r, a := n.logStore, ack.NewPending(nil)
			r.Await(a, ack.DurabilityQuorum)
			var result packets.ReasonCode
			a.Then(func(code packets.ReasonCode) { result = code })

			(*stateMachine)(n.clusterNode).NodeDown(9, *n.Member.Internals().Self, "self")
			r.Internals().Propose()
			require.Empty(t, *p.proposed)
			require.True(t, result.IsError())
		})
	}
}

// lastingSession returns a persistent session with changes that have not been proposed.
func (s *sending) lastingSession(id string) *engine.Session {
	m := s.b.Internals().NewSession(id)
	s.b.Sessions().Internals().Put(m)
	m.Internals().Mu.Lock()
	defer m.Internals().Mu.Unlock()
	*m.Internals().Expiry, *m.Internals().Durable = 60, true
	s.logStore.Replace(m)
	return m
}

// Guarantee 5: a session that ends while its node is given up is inherited as the replicated log
// has it. Its end must not delete the inherited session from the log.
func TestOutdatedSessionIsNotReleased(t *testing.T) {
	n := newSending(t)
	m := n.lastingSession("m")
	m.Internals().Mu.Lock()
	cleanUp := m.Internals().MarkEnded()
	m.Internals().Mu.Unlock()
	p := proposing{n.Replicator().(idle), new([][]byte)}
	*n.Member.Internals().Replicator = p
	(*stateMachine)(n.clusterNode).NodeDown(9, *n.Member.Internals().Self, "self")
	cleanUp()
	require.Empty(t, *p.proposed)
}

// Guarantee 5: the node creates inherited sessions only after it was given up. They are as outdated
// as those that existed before.
func TestSessionsOfALateAdoptionAreOutdated(t *testing.T) {
	n := newSending(t, "x")
	defer n.Member.Internals().Wg.Wait()
	defer (*n.Member.Internals().Cancel)()
	n.State().Facts().Placements["m"] = &fsm.Placement{Node: "x", Owner: "x", Epoch: 3, MovedEpoch: 3}
	n.State().StoreForTest("m").Expiry = 60
	sm := (*stateMachine)(n.clusterNode)
	sm.NodeDown(8, membership.Node{Name: "x"}, "self")
	sm.NodeDown(9, *n.Member.Internals().Self, "self")
	p := proposing{n.Replicator().(idle), new([][]byte)}
	*n.Member.Internals().Replicator = p

	n.runFailover(n.failovers.queue[0])
	require.NotNil(t, n.b.Sessions().Get("m"))
	n.logStore.Internals().Propose()
	require.Empty(t, *p.proposed)
	n.DiscardAll()
	require.Nil(t, n.b.Sessions().Get("m"))
}

// Guarantee 6: a retained message that is being routed when the node is given up must not wait for
// the node's return. It could replace one that its client has published elsewhere since.
func TestRetainedMessageDoesNotWaitForTheNextIncarnation(t *testing.T) {
	n := newSending(t)
	p := proposing{n.Replicator().(idle), new([][]byte)}
	*n.Member.Internals().Replicator = p
	(*stateMachine)(n.clusterNode).NodeDown(9, *n.Member.Internals().Self, "self")
	for qos := range packets.QoS(2) {
		sc := n.b.NewBatch()
		sc.Routed().Internals().Begin(&packets.Publish{TopicName: "t", QoS: qos, Retain: true}, "p", nil, sc)
		n.Retain(sc.Routed())
		require.Empty(t, *p.proposed)
		require.True(t, qos == 0 || sc.Routed().Wait().Result().IsError())
	}
}

// Guarantee 5: sessions that a node inherits or creates after it has joined again are replicated.
func TestSessionsOfTheNextMembershipAreNotOutdated(t *testing.T) {
	n := newSending(t, "x")
	defer n.Member.Internals().Wg.Wait()
	defer (*n.Member.Internals().Cancel)()
	sm := (*stateMachine)(n.clusterNode)
	n.onEvicted()
	n.Member.Internals().Up.Store(true)
	for id, home := range map[string]string{"own": "self", "of x": "x"} {
		n.State().Facts().Placements[id] = &fsm.Placement{Node: home, Owner: home, Epoch: 3, MovedEpoch: 3}
		n.State().StoreForTest(id).Expiry = 60
	}
	n.applyRejoin(7, "self")
	sm.NodeDown(8, membership.Node{Name: "x"}, "self")
	for _, a := range n.failovers.queue[1:] { // the first one discards the earlier sessions
		n.runFailover(a)
	}
	n.lastingSession("new")
	for _, id := range []string{"own", "of x", "new"} {
		s := n.b.Sessions().Get(id)
		require.False(t, s.IsOutdated(), id)
		s.Internals().StopExpiry()
	}
}

// proposer is a cluster that calls a function with each proposed command.
type proposer struct {
	idle
	propose func(cmd []byte)
}

func (p proposer) ProposeAsync(cmd []byte, _ func(any, error)) { p.propose(cmd) }
