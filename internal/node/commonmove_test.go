package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	core "github.com/shoalmq/shoal/internal/session"
)

// Guarantee 4: a session moves to this node, and the nodes share a store. A QoS 2 message has
// arrived here during the move. The client must not get it before the store has it: if this node is
// lost now, the heir does not find it in the store, and the client gets it again.
func TestWhatArrivedDuringAMoveIsStoredBeforeItIsSent(t *testing.T) {
	n := newSending(t)
	log := kv.NewFencedWriter(new(heldStore), n.b.Internals().Log, nil, nil)
	*log.Internals().ProposeDedup = func([][]byte, *ack.Pending) {}
	shareLog(n.clusterNode, log)
	m := n.b.Internals().NewSession("m")
	*m.Internals().Expiry, *m.Internals().Move = 60, new(engine.PendingMove)
	m.Internals().Enter(engine.PhaseCommitting)
	msg := &core.Message{TopicName: "t", QoS: 2}
	m.Queue().Resume(core.Entry{Msg: msg, QoS: 2})
	m.Queue().Hold(true, m.Queue().Last())
	m.Queue().Push(core.Entry{Msg: msg, QoS: 2})
	owner := &fsm.Placement{Node: "self", Owner: "self", Epoch: 4, MovedEpoch: 4}
	m.MoveIn(owner, 4)
	n.connect(m)
	m.Internals().Mu.Lock()
	defer m.Internals().Mu.Unlock()
	m.Internals().Pump(n.b.Nano())
	var states []core.State
	m.Queue().Entries(func(e *core.Entry) { states = append(states, e.State) })
	require.Equal(t, []core.State{core.Sent, core.Queued}, states)
}
