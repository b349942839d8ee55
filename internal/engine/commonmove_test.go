package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// Guarantee 4: a session moves to this node, and the nodes share a store. A QoS 2 message has
// arrived here during the move. The client must not get it before the store has it: if this node is
// lost now, the heir does not find it in the store, and the client gets it again.
func TestWhatArrivedDuringAMoveIsStoredBeforeItIsSent(t *testing.T) {
	n := newSending(t)
	log := newFencedWriter(new(heldStore), n.b.log, nil, nil)
	log.proposeDedup = func([][]byte, *pending) {}
	shareLog(n.clusterNode, log)
	m := n.b.newSession("m")
	m.expiry, m.move = 60, new(pendingMove)
	m.enter(phaseCommitting)
	msg := &core.Message{TopicName: "t", QoS: 2}
	m.queue.Resume(core.Entry{Msg: msg, QoS: 2})
	m.queue.Hold(true, m.queue.Last())
	m.queue.Push(core.Entry{Msg: msg, QoS: 2})
	owner := &fsm.Owner{Node: "self", Home: "self", Epoch: 4, Settled: 4}
	m.moveIn(owner, 4)
	n.connect(m)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.pump(n.b.nano())
	var states []core.State
	m.queue.Entries(func(e *core.Entry) { states = append(states, e.State) })
	require.Equal(t, []core.State{core.Sent, core.Queued}, states)
}
