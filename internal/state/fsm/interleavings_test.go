package fsm

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
)

// TestNoInterleavingLosesAMessage tries every order of events in a small cluster: a client moves
// between nodes while messages arrive for its session, and one node fails at any moment. In each
// case, every acknowledged message must be stored exactly once, in order, and the session must have
// one owner.
//
// The test uses the real State. The nodes are reduced to the rules of a takeover
// (node/takeover.go):
//
//   - A node proposes the messages of its sessions with the epoch of the session, and
//     acknowledges a message when the proposal is applied. Proposals of one node are applied in
//     order, at any later time.
//   - The previous owner of a session transfers it when all its proposals are applied, and then
//     accepts no more messages. From the claim until the move, the new owner collects messages.
//   - A successor accepts messages after it has applied the failover of the session.
func TestNoInterleavingLosesAMessage(t *testing.T) {
	for name, start := range map[string]model{
		"two moves": {left: map[string]int{
			"connect b": 1, "connect a": 1,
			"message": 3,
		}},
		"a move and a failure": {left: map[string]int{"connect b": 1, "lose a": 1, "message": 3}},
		"the new owner fails":  {left: map[string]int{"connect b": 1, "lose b": 1, "message": 3}},
		"two moves and a failure": {
			left: map[string]int{"connect b": 1, "connect c": 1, "lose a": 1, "message": 2},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := walker{t: t, seen: make(map[string]bool)}
			w.walk(&start, nil)
			t.Logf("%d states", len(w.seen))
			require.Greater(t, len(w.seen), 100)
		})
	}
}

// model is the state of a cluster of the nodes a, b and c. It contains the events so far, from
// which the State can be created again, so that a model can be copied.
type model struct {
	left map[string]int // what may still happen, and how often
	log  []applied
	// queue has what nodes have proposed that is not applied yet.
	queue    map[string][]proposal
	lost     string
	takes    string // the node that takes messages for the session, by the epoch below
	epoch    uint64
	moving   *moving
	messages int
	acked    []uint64 // numbers of messages
}

// applied is an applied command, or another entry of the log.
type applied struct {
	node string
	cmd  []byte // nil: the node failed
}

type proposal struct {
	cmd     []byte
	message uint64 // that the session gets; 0 for a move
}

// moving is a takeover after the claim.
type moving struct {
	to        string
	claimed   Claimed
	handed    bool // the previous owner has transferred the session, up to from
	from      uint64
	collected []uint64
}

func (m *model) clone() *model {
	c := *m
	c.left, c.queue = maps.Clone(m.left), maps.Clone(m.queue)
	c.log, c.acked = slices.Clone(m.log), slices.Clone(m.acked)
	for node := range c.queue {
		c.queue[node] = slices.Clone(c.queue[node])
	}
	if m.moving != nil {
		mv := *m.moving
		mv.collected = slices.Clone(mv.collected)
		c.moving = &mv
	}
	return &c
}

// state returns the State after all steps. It starts with a session at node a.
func (m *model) state() *scenario {
	s := newScenario()
	for _, node := range []string{"a", "b", "c"} {
		s.up(node)
	}
	s.do([]string{"claim", "a", "client"})
	s.do([]string{"move", "a", "client", "1", "-", "none"})
	for _, e := range m.log {
		if e.cmd == nil {
			s.down(e.node, "c")
		} else {
			_ = s.state.Apply(s.index, e.node, e.cmd)
		}
	}
	return s
}

func (m *model) key() string {
	mv := ""
	if m.moving != nil {
		mv = fmt.Sprintf("%+v", *m.moving)
	}
	return fmt.Sprint(m.left, m.log, m.queue, m.lost, m.takes, m.epoch, mv, m.messages, m.acked)
}

type walker struct {
	t    *testing.T
	seen map[string]bool
}

func (w *walker) walk(m *model, path []string) {
	k := m.key()
	if w.seen[k] {
		return
	}
	w.seen[k] = true
	if m.takes == "" && m.moving == nil && m.epoch == 0 {
		m.takes = "a"
		m.epoch = 1
	}
	steps := m.steps()
	for _, name := range sortedNames(steps) {
		next := m.clone()
		steps[name](next)
		w.walk(next, append(path, name))
	}
	if len(steps) == 0 {
		w.check(m, path)
	}
}

// check checks the guarantees when there are no more events.
func (w *walker) check(m *model, path []string) {
	s := m.state().state
	o := s.Placement("client")
	require.NotNil(w.t, o, path)
	require.Equal(w.t, m.takes, o.Owner, path)
	var stored []uint64
	for _, e := range s.session("client").Entries {
		stored = append(stored, number(string(e.Msg.Payload)))
	}
	require.True(w.t, slices.IsSorted(stored), "%v: %v", path, stored)
	require.Equal(w.t, stored, slices.Compact(slices.Clone(stored)), path)
	for _, message := range m.acked {
		require.Contains(w.t, stored, message, "%v: %v", path, stored)
	}
}

// steps returns all events that are possible next.
func (m *model) steps() map[string]func(*model) {
	steps := make(map[string]func(*model))
	for what, n := range m.left {
		if n == 0 {
			continue
		}
		node := what[len(what)-1:]
		switch {
		case what == "message":
			steps[what] = (*model).message
		case what[:4] == "lose":
			steps[what] = func(m *model) { m.lose(node) }
		case m.lost != node && m.moving == nil && m.takes != node:
			steps[what] = func(m *model) { m.connect(node) }
		}
	}
	for node, list := range m.queue {
		if len(list) > 0 {
			steps["apply "+node] = func(m *model) { m.apply(node) }
		}
	}
	if mv := m.moving; mv != nil && !mv.handed && len(m.queue[mv.claimed.Owner]) == 0 {
		steps["transfer"] = (*model).transfer
	}
	return steps
}

func (m *model) propose(node string, p proposal) {
	if m.queue == nil {
		m.queue = make(map[string][]proposal)
	}
	m.queue[node] = append(m.queue[node], p)
}

// message publishes a message for the session. Its owner gets the message, and so does a new owner
// that collects messages.
func (m *model) message() {
	m.left["message"]--
	m.messages++
	n := uint64(m.messages)
	if m.moving != nil {
		m.moving.collected = append(m.moving.collected, n)
	}
	if m.takes == "" {
		return // transferred: the new owner alone has it
	}
	var e Encoder
	e.Add(&Changes{ClientID: "client", Epoch: m.epoch, Entries: []session.Entry{entry(n)}})
	m.propose(m.takes, proposal{e.Take(), n})
}

func entry(n uint64) session.Entry {
	e, _ := entryOf(fmt.Sprintf("%d:%d", n, n))
	return e
}

func (m *model) connect(node string) {
	m.left["connect "+node]--
	c := Claim{ClientID: "client"}
	s := m.state()
	result, _ := s.state.Apply(s.index, node, c.Command()).(Claimed)
	m.log = append(m.log, applied{node, c.Command()})
	m.moving = &moving{to: node, claimed: result}
	if result.Owner == node { // it has taken over the session
		m.takes = node
		m.epoch = result.Epoch
		m.moving = nil
	}
}

func (m *model) transfer() {
	mv := m.moving
	mv.handed = true
	m.takes = ""
	if k := m.state().state.session("client"); k != nil {
		mv.from = k.Top
	}
	move := Move{ClientID: "client", Claimed: mv.claimed, Expiry: 60, From: mv.from}
	for _, n := range mv.collected {
		if n > mv.from {
			move.Tail = append(move.Tail, entry(n))
		}
	}
	mv.collected = nil
	m.propose(mv.to, proposal{cmd: move.Command()})
}

func (m *model) apply(node string) {
	p := m.queue[node][0]
	m.queue[node] = m.queue[node][1:]
	s := m.state()
	before := s.state.Placement("client")
	atOwner := before.Owner == node
	result := s.state.Apply(s.index, node, p.cmd)
	m.log = append(m.log, applied{node, p.cmd})
	switch {
	case p.message != 0 && atOwner:
		m.acked = append(m.acked, p.message)
	case p.message == 0 && result == true:
		m.takes = node
		m.epoch = m.moving.claimed.Epoch
		late := m.moving.collected // since the move was proposed
		m.moving = nil
		for _, n := range late {
			var e Encoder
			e.Add(&Changes{ClientID: "client", Epoch: m.epoch, Entries: []session.Entry{entry(n)}})
			m.propose(node, proposal{e.Take(), n})
		}
	case p.message == 0:
		m.moving = nil
		m.takes = s.state.Placement("client").Owner
	}
}

// lose evicts a node. Its proposals that were not applied are cancelled.
func (m *model) lose(node string) {
	m.left["lose "+node]--
	m.lost = node
	m.log = append(m.log, applied{node: node})
	if m.queue != nil {
		m.queue[node] = nil
	}
	o := m.state().state.Placement("client")
	if m.moving != nil && (m.moving.to == node || m.moving.claimed.Owner == node) {
		m.moving = nil // the client connects again later
	}
	if m.moving == nil {
		m.takes, m.epoch = o.Owner, o.Epoch
	}
}
