package fsm

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/session"
)

// Node is the node that applies the commands. A State calls its methods on the goroutine that
// applies, without a lock of its own unless a method says otherwise.
type Node interface {
	// RouteChanged tells that a node's Route for a filter has changed. old is nil for a new one,
	// now for one that is gone.
	RouteChanged(old, now *Route)
	// ClientClaimed tells that a client has connected to a node.
	ClientClaimed(node, clientID string, cleanStart bool)
	// WillClaimed tells the node that has the will of an earlier connection that the client has
	// connected again. The will is void if its delay was not over [MQTT-3.1.3-9]. It is due if it
	// had no delay, or if the client has begun a new session [MQTT-3.1.2-8].
	WillClaimed(node, clientID string, epoch uint64, due bool)
	// WillsChanged tells that Wills has changed for a client. It is called only if the nodes share
	// a store. index is the command's place in the replicated log.
	WillsChanged(index uint64, clientID string)
	// SessionMoved tells that a session has moved from one node to another.
	SessionMoved(clientID, from, to string)
	// SessionTook tells that a session has an entry of QoS 2. Unlike the other methods it is
	// called with the State locked: it must not ask the State for anything.
	SessionTook(clientID string, e *session.Entry)
	// SessionLacks tells that a session has moved without its entries behind a number: its last
	// home got them after it had handed the session over. It is called like SessionTook, and
	// before that if the new home has the same messages.
	SessionLacks(clientID string, behind uint64)
	// LocksChanged tells that Holder has changed for messages. index is the command's place in
	// the replicated log.
	LocksChanged(index uint64, messages []Digest)
	// LocksAged tells that a new round of awards has begun. The present awards are forgotten
	// within the next rounds.
	LocksAged()
	// StoreChanged tells that Store has changed.
	StoreChanged()
	// Retain and Ban apply the commands for which the Node has the state.
	Retain(index uint64, r *codec.Reader) any
	Ban(index uint64, r *codec.Reader) any
}

// State is what all nodes agree on.
type State struct {
	node Node
	// Delivered knows who has had which message that may come again. Part of what it knows is this
	// node's alone.
	Delivered dedup.Registry

	applied atomic.Uint64 // commands; all nodes count alike

	mu       sync.RWMutex
	members  map[string]Member
	losses   map[string][]Failure         // by node, the oldest first; at most MaxFailures each
	routes   map[string]map[string]*Route // by node, by filter
	groups   map[string]map[string]*Route // by group, by node
	owners   map[string]*Placement        // by ClientID; an Owner is replaced, never changed
	rewilled []string                     // clients whose Wills the present command has changed
	kept     map[string]*Session          // by ClientID
	awards   awards
	store    Store
	epoch    uint64 // the last that was given to a claim
	step     uint64 // the last step in which nodes came or were lost
	version  uint64 // of sessions; grows with every snapshot, see Session
}

// New returns an empty State that tells node of its changes.
func New(node Node) *State {
	s := &State{node: node, version: 1}
	s.reset()
	return s
}

func (s *State) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.members = make(map[string]Member)
	s.losses = make(map[string][]Failure)
	s.routes = make(map[string]map[string]*Route)
	s.groups = make(map[string]map[string]*Route)
	s.owners = make(map[string]*Placement)
	s.kept = make(map[string]*Session)
	s.awards = awards{byMessage: make(map[Digest]granted)}
	s.store = Store{}
	s.epoch = 0 // so that EndedBy excludes no session that is still to be restored
	s.applied.Store(0)
	s.Delivered.Reset()
}

// kind is the kind of a command, the first byte behind the version.
type kind byte

const (
	kindRoutes kind = iota + 1
	kindClaim
	kindMove
	kindRelease
	kindWillDone
	kindRetain
	kindSessions
	kindChanges
	kindBan
	kindStore
	kindNotes
	kindWills
	kindBeginWill
	kindAccept
	kindChangesAfterMove
	kindBid
	kindForfeit
	kindAward
)

func command(k kind) []byte { return append(record.New(), byte(k)) }

// RetainCommand and BanCommand begin the commands that Node.Retain and Node.Ban apply.
func RetainCommand() []byte { return command(kindRetain) }

// BanCommand begins a command that Node.Ban applies.
func BanCommand() []byte { return command(kindBan) }

// Apply applies a command that node has proposed and returns its result, which is an error if the
// command cannot be read. Such a command, from a newer version for example, changes nothing, or the
// same on all nodes. index is the command's place in the replicated log. Apply does not keep cmd.
func (s *State) Apply(index uint64, node string, cmd []byte) any {
	defer s.applied.Add(1)
	r, err := record.Open(cmd)
	if err != nil {
		return err
	}
	defer s.tellWills(index)
	switch k := kind(r.Byte()); k {
	case kindRoutes:
		return s.applyRoutes(node, r)
	case kindClaim:
		return s.applyClaim(node, r)
	case kindMove:
		return s.applyMove(node, r)
	case kindRelease:
		return s.applyRelease(node, r)
	case kindWillDone:
		return s.applyWillDone(r)
	case kindRetain:
		return s.node.Retain(index, r)
	case kindSessions:
		return s.applySessions(node, r)
	case kindChanges:
		return s.applyChanges(node, r, false)
	case kindChangesAfterMove:
		return s.applyChanges(node, r, true)
	case kindBan:
		return s.node.Ban(index, r)
	case kindStore:
		return s.applyStore(index, node, r)
	case kindNotes:
		return s.applyNotes(node, r)
	case kindWills:
		return s.applyWills(node, r)
	case kindBeginWill:
		return s.applyBeginWill(node, r)
	case kindAccept:
		return s.applyAccept(node, r)
	case kindBid:
		return s.applyBid(index, node, r)
	case kindForfeit:
		return s.applyForfeit(index, r)
	case kindAward:
		return s.applyAwards(index, r)
	default:
		return fmt.Errorf("shoal: unknown command %d", k)
	}
}

// Applied returns how many commands have been applied.
func (s *State) Applied() uint64 { return s.applied.Load() }

// now returns the moment at which the command that is being applied has been applied.
func (s *State) now() uint64 { return dedup.TimeAfter(s.applied.Load() + 1) }

// Epoch returns the last epoch that was given to a claim.
func (s *State) Epoch() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.epoch
}

// MembershipIndex returns the last step in which nodes came or were lost. Whoever has seen by IsMember that a
// node was lost gets that step, or a later one, though it may still be under way.
func (s *State) MembershipIndex() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.step
}
