package migrate

import (
	"bytes"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

// FirstRelease is the release that wrote the first format.
const FirstRelease = "0.1"

// FirstLog reads the replicated log of the first release, f6bca0d, whose commands and snapshots
// have the first format. It replays them by the rules of that release, and converts the result to
// commands of package fsm. Package node decides when; see its file migrate.go.
//
// It writes nothing, and like package fsm it is deterministic, so that every node gets the same
// result. Its rules must never change: they decide which commands of an old log count.
//
// It keeps sessions, wills, retained messages and bans. It does not keep routes, which follow from
// the sessions, nor the record of who has had a QoS 2 message whose publisher got no answer. It
// must be used on one goroutine.
type FirstLog struct {
	members  map[string]struct{}
	clients  map[string]*client
	sessions map[string]*storedSession
	retained map[string]*session.Message
	// retainedBy has the topics that an open exchange has retained a message for. If its publisher
	// repeats the message, that must not replace a newer one.
	retainedBy map[exchange]string
	bans       [][]byte // commands, in their order; level 1 has the same encoding
	epoch      uint64   // of the last claim
	applied    uint64   // number of commands
	// sharedStore is set if the sessions are in a store that all nodes share. The log then only
	// knows that they exist.
	sharedStore bool
	restorer    string
	restored    bool
}

// client records which node serves a ClientID, and which one has its session.
type client struct {
	node, owner       string
	epoch, movedEpoch uint64
	will              []byte
	due               []dueWill // wills of earlier connections that were not published yet
}

type dueWill struct {
	epoch uint64
	will  []byte
}

// exchange identifies a QoS 2 message or a will of a publisher.
type exchange struct {
	publisher string
	packetID  uint16
	will      uint64
}

// NewFirstLog returns the state of an empty log.
func NewFirstLog() *FirstLog {
	return &FirstLog{
		members: make(map[string]struct{}), clients: make(map[string]*client),
		sessions: make(map[string]*storedSession), retained: make(map[string]*session.Message),
		retainedBy: make(map[exchange]string),
	}
}

// Members returns the names of the nodes that are members, in order.
func (s *FirstLog) Members() []string { return slices.Sorted(maps.Keys(s.members)) }

// UsesSharedStore reports whether the cluster kept its sessions in a store that all nodes share.
// known is false if it has stored nothing that depends on that.
func (s *FirstLog) UsesSharedStore() (uses, known bool) {
	return s.sharedStore, s.sharedStore || len(s.sessions) > 0
}

// The kinds of commands.
const (
	kindRoutes byte = iota + 1
	kindClaim
	kindMove
	kindRelease
	kindWillDone
	kindRetain
	kindSessions
	kindChanges
	kindBan
	kindStore
	kindDedup
)

// Apply applies a command that a node has proposed. It returns an error if it cannot read it.
func (s *FirstLog) Apply(node string, cmd []byte) error {
	s.applied++
	r, err := record.Open(cmd)
	if err != nil {
		return err
	}
	switch kind := r.Byte(); kind {
	case kindRoutes, kindDedup:
	case kindClaim:
		s.claim(node, r.String(), bytes.Clone(r.Bytes()), r.Bool())
	case kindMove:
		s.move(node, r)
	case kindRelease:
		s.release(node, r.String(), r.Uint())
	case kindWillDone:
		s.willDone(r.String(), r.Uint())
	case kindRetain:
		s.retain(readMessage(r))
	case kindSessions:
		for r.More() {
			s.announce(node, r.String())
		}
	case kindChanges:
		for d := (&entryReader{r: r}); r.More(); {
			s.change(node, d)
		}
	case kindBan:
		s.bans = append(s.bans, bytes.Clone(r.Rest()))
	case kindStore:
		s.changeStore(node, r.Byte(), r.Uint())
	default:
		return fmt.Errorf("unknown command %d", kind)
	}
	return r.Err()
}

// Skip counts a command of a later format, so that the count stays that of the log.
func (s *FirstLog) Skip() { s.applied++ }

func (s *FirstLog) claim(node, id string, will []byte, cleanStart bool) {
	c := s.clients[id]
	if c == nil {
		c = new(client)
		s.clients[id] = c
	}
	if c.will != nil && (cleanStart || !hasDelay(c.will)) {
		c.due = append(c.due, dueWill{c.epoch, c.will})
	}
	s.epoch++
	c.node = node
	c.epoch = s.epoch
	c.will = nil
	if len(will) > 0 {
		c.will = will
	}
	if k := s.sessions[id]; k != nil && c.owner == node {
		k.claimed = c.epoch
	}
}

func hasDelay(will []byte) bool {
	r, err := record.Open(will)
	return err == nil && r.Uint() != 0
}

// What a move says about the session.
const (
	moveWhole byte = iota // it has come from its owner
	moveNone              // the owner had none
)

func (s *FirstLog) move(node string, r *codec.Reader) {
	id := r.String()
	epoch := r.Uint()
	from := r.String()
	what := r.Byte()
	expiry := r.Uint32()
	last := r.Uint()
	tail := (&entryReader{r: r}).entries()
	c := s.clients[id]
	if r.Err() != nil || c == nil || c.epoch != epoch || c.node != node || c.owner != from ||
		(what == moveNone && s.sessions[id] != nil) {
		return
	}
	c.owner, c.movedEpoch = node, epoch
	if what != moveWhole || expiry == 0 {
		delete(s.sessions, id)
	}
	if expiry == 0 {
		return
	}
	k := s.session(id)
	k.expiry = expiry
	k.disconnectedAt = 0
	k.claimed = epoch
	if what == moveWhole && !s.sharedStore {
		maps.DeleteFunc(k.entries, func(seq uint64, _ *session.Entry) bool { return seq > last })
		k.unsent = slices.DeleteFunc(k.unsent, func(seq uint64) bool { return seq > last })
		k.add(tail...)
	}
}

func (s *FirstLog) release(node, id string, epoch uint64) {
	c := s.clients[id]
	if c == nil || c.owner != node || (c.node != "" && (c.node != node || c.epoch != epoch)) {
		return
	}
	delete(s.sessions, id)
	if c.will != nil {
		c.due = append(c.due, dueWill{c.epoch, c.will})
	}
	*c = client{due: c.due}
	s.forgetIfEmpty(id)
}

func (s *FirstLog) willDone(id string, epoch uint64) {
	delete(s.retainedBy, exchange{publisher: id, will: epoch})
	c := s.clients[id]
	if c == nil {
		return
	}
	if c.epoch == epoch {
		c.will = nil
	}
	c.due = slices.DeleteFunc(c.due, func(d dueWill) bool { return d.epoch == epoch })
	s.forgetIfEmpty(id)
}

func (s *FirstLog) forgetIfEmpty(id string) {
	if c := s.clients[id]; c.node == "" && c.owner == "" && c.will == nil && len(c.due) == 0 {
		delete(s.clients, id)
	}
}

// announce gives a node a session that it has found in a store, unless another node has it.
func (s *FirstLog) announce(node, id string) {
	c := s.clients[id]
	if c == nil {
		c = new(client)
		s.clients[id] = c
	}
	if c.node == "" && c.owner == "" {
		s.epoch++
		c.node = node
		c.owner = node
		c.epoch = s.epoch
		c.movedEpoch = s.epoch
	}
}

func (s *FirstLog) retain(m *session.Message) {
	if o := m.Origin; o != nil {
		x := exchange{m.Publisher, o.PacketID, o.Will}
		if o.Again != 0 && s.retainedBy[x] == m.TopicName {
			return
		}
		s.retainedBy[x] = m.TopicName
	}
	if len(m.Payload) == 0 {
		delete(s.retained, m.TopicName)
		return
	}
	s.retained[m.TopicName] = m
}

// changeStore follows the start of a cluster from its shared store, which raises the epochs.
func (s *FirstLog) changeStore(node string, what byte, generation uint64) {
	const begin, done, generationShift = 1, 2, 40
	s.sharedStore = true
	switch {
	case what == begin && s.restorer == "" && !s.restored:
		s.restorer = node
		s.epoch = max(s.epoch, generation<<generationShift)
	case what == done && s.restorer == node:
		s.restorer = ""
		s.restored = true
	}
}

// NodeUp records that a node has joined or restarted. It keeps the sessions that it had.
func (s *FirstLog) NodeUp(node string) {
	s.members[node] = struct{}{}
	s.failOver(node, node)
}

// NodeDown records that a node has left or failed.
func (s *FirstLog) NodeDown(node, successor string) {
	delete(s.members, node)
	s.failOver(node, successor)
}

// failOver distributes the persistent sessions of a node among the others.
func (s *FirstLog) failOver(failed, successor string) {
	successors := []string{successor}
	if _, up := s.members[successor]; up && failed != successor && !s.sharedStore {
		successors = s.Members()
	}
	if s.restorer == failed {
		s.restorer = successor
	}
	for id, c := range s.clients {
		if c.node == failed {
			c.node = ""
		}
		if c.owner == failed {
			c.owner = ""
			if k := s.sessions[id]; k != nil {
				c.owner = pick(successors, id)
				if k.claimed != 0 { // the client was connected
					k.maybeSentUpTo = k.top
				}
			}
		}
		s.forgetIfEmpty(id)
	}
}

// pick returns the node for a ClientID.
func pick(nodes []string, id string) string {
	h := fnv.New32a()
	_, _ = h.Write([]byte(id)) // cannot fail
	return nodes[h.Sum32()%uint32(len(nodes))]
}
