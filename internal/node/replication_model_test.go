package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A session gets messages, sends them, reserves some of them for redelivery, moves, and fails over,
// in random order. Whenever its changes are in the replicated log, the log has the same messages as
// the node, in the same states and with the same packet identifiers.
func TestReplicatedLogHasWhatTheNodeHas(t *testing.T) {
	for seed := range uint64(1500) {
		m := newLogModel(t, seed)
		steps := []func(){
			m.push, m.push, m.push, m.sendQueued, m.sendQueued, m.acknowledge, m.acknowledge, m.acknowledge,
			m.reserve, m.endReservation, m.commit, m.commit, m.failOver, m.move,
			func() { m.s.Queue().Detach() },
		}
		for range 60 {
			steps[m.IntN(len(steps))]()
		}
		m.n.cancel()
	}
}

type logModel struct {
	*rand.Rand
	*bareNode
	t        *testing.T
	seed     uint64
	s        *engine.Session
	limits   core.Limits
	owner    string
	epoch    uint64
	reserved []uint64
	out      outbox.Buffer
}

func newLogModel(t *testing.T, seed uint64) *logModel {
	m := &logModel{
		Rand: rand.New(rand.NewPCG(seed, 1)), bareNode: newBareNode(t), t: t, seed: seed,
		owner: "self", epoch: 1,
	}
	m.out.Pool = m.n.b.Internals().Pool
	m.Facts().Placements["c"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 1, MovedEpoch: 1}
	m.limits = m.n.b.Internals().Limits.Load().Core
	if seed%2 == 1 {
		m.limits.QueuedMessages = 6
		m.limits.DropOldest = seed%4 == 1
	}
	m.s = m.session()
	setEpoch(m.s, 1)
	m.s.Internals().SetDurable(true)
	m.n.b.Internals().Journal.Replace(m.s)
	return m
}

func (m *logModel) session() *engine.Session {
	s := m.n.newSession("c")
	setExpiry(s, 600)
	s.Queue().SetLimits(&m.limits)
	return s
}

func (m *logModel) entry() core.Entry {
	msg := &core.Message{TopicName: "t", ID: core.ID{Number: m.Uint64()}}
	return core.Entry{QoS: packets.QoS(1 + m.IntN(2)), Msg: msg}
}

func (m *logModel) push() {
	e := m.entry()
	if m.IntN(3) == 0 {
		e.Share = "$share/g/t"
	}
	m.s.Queue().Push(e)
}

func (m *logModel) sendQueued() {
	if !m.s.Queue().Attached() {
		m.s.Queue().Attach(core.Conn{Version: packets.V5, ReceiveMaximum: uint16(1 + m.IntN(4))})
	}
	m.s.Queue().SendQueued(&m.out, 0)
}

func (m *logModel) acknowledge() {
	var sent []core.Entry
	m.s.Queue().Entries(func(e *core.Entry) {
		if e.PacketID != 0 {
			sent = append(sent, *e)
		}
	})
	if len(sent) == 0 || !m.s.Queue().Attached() {
		return
	}
	switch e := sent[m.IntN(len(sent))]; {
	case e.QoS == 1:
		m.s.Queue().PubAck(e.PacketID, packets.Success)
	case e.State == core.Sent:
		m.s.Queue().PubRec(&m.out, e.PacketID, packets.Success)
	default:
		m.s.Queue().PubComp(e.PacketID)
	}
}

func (m *logModel) reserve() {
	for _, e := range m.s.Queue().Reserve(func(e *core.Entry) bool {
		return e.Share != "" && e.IsRedeliverable()
	}) {
		m.reserved = append(m.reserved, e.Seq)
	}
}

func (m *logModel) endReservation() {
	if len(m.reserved) == 0 {
		return
	}
	end := m.s.Queue().RemoveReserved
	if m.IntN(2) == 0 {
		end = m.s.Queue().RollBack
	}
	end(m.reserved[0])
	m.reserved = m.reserved[1:]
}

// propose applies the changes of the session.
func (m *logModel) propose() {
	if m.s.Changes() != nil {
		require.Nil(m.t, m.Apply(1, m.owner, changesNow(m.s)))
	}
}

func (m *logModel) commit() {
	m.propose()
	m.s.Queue().Stored(m.s.Queue().Last())
	line := func(e *core.Entry) string { return fmt.Sprint(e.Seq, e.QoS, e.State, e.PacketID) }
	var here, committed []string
	m.s.Queue().EachStored(func(e *core.Entry) { here = append(here, line(e)) })
	if k := m.Facts().Sessions()["c"]; k != nil {
		for i := range k.Entries {
			if e := &k.Entries[i]; e.State != core.Done {
				committed = append(committed, line(e))
			}
		}
	}
	require.Equal(m.t, here, committed, "seed %d", m.seed)
}

// failOver continues the session from what the log has, as after the failure of its node.
func (m *logModel) failOver() {
	in := m.Stored(m.owner, "c")
	if in == nil || m.IntN(3) > 0 {
		return
	}
	m.s.SetChanges(nil)
	m.reserved = nil
	m.n.b.Sessions().Internals().Remove(m.s)
	m.s = m.n.RestoreSession(in)
	m.s.Queue().SetLimits(&m.limits)
	m.s.Place().FinishRestore()
	stopExpiry(m.s)
}

// move moves the session to another node, while both nodes get messages for it.
func (m *logModel) move() {
	m.s.Queue().Detach()
	if m.IntN(3) > 0 || m.s.Queue().Reserved() > 0 || m.s.Place().BeginTransfer() != nil {
		return
	}
	stored := m.s.LastNumber()
	m.propose()
	next := m.session()
	enterPhase(next, engine.PhaseFetching)
	m.arrive(m.s)
	answer, err := m.s.Internals().EncodeTransfer(0, stored)
	require.NoError(m.t, err)
	m.arrive(m.s, next)
	r, err := record.Open(answer)
	require.NoError(m.t, err)
	require.Equal(m.t, engine.AnswerSession, r.Byte())
	r.Uint()
	require.NoError(m.t, m.n.FinishFetch(next, r))
	if m.IntN(2) == 0 {
		m.propose()
	}
	m.arrive(m.s, next)
	m.epoch++
	c := fsm.Claimed{Epoch: m.epoch, Owner: m.owner}
	m.owner = map[string]string{"self": "x", "x": "self"}[m.owner]
	m.Facts().Placements["c"] = &fsm.Placement{Node: m.owner, Owner: c.Owner, Epoch: c.Epoch}
	p := proposalRecorder{made: new([]proposal)}
	m.n.useCluster(p)
	ctx, cancel := context.WithCancel(m.t.Context())
	cancel()
	move := fsm.Move{ClientID: "c", Claimed: c, What: fsm.Whole}
	require.ErrorIs(m.t, m.n.placement.commitMove(ctx, next, move), errMoveTimeout)
	m.arrive(m.s, next)
	moved := (*p.made)[0]
	moved.done(m.Apply(1, m.owner, moved.cmd), nil)
	stopExpiry(next)
	m.s = next
}

// arrive gives up to two messages to sessions.
func (m *logModel) arrive(to ...*engine.Session) {
	for range m.IntN(3) {
		e := m.entry()
		for _, s := range to {
			if s.Phase().Collects() {
				s.Internals().PhaseData().Collected = append(s.Internals().PhaseData().Collected, engine.Collected{Entry: e})
			} else {
				s.Queue().Push(e)
			}
		}
	}
}
