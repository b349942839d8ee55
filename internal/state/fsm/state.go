package fsm

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

// Node is the node that applies the commands. A State calls its methods on the goroutine that
// applies, without a lock of its own unless a method says otherwise.
type Node interface {
	// RouteChanged reports that a node's Route for a shared group has changed. old is nil for a new
	// route, and now is nil for one that was removed. filter has no "$share/{ShareName}/". For the
	// other routes, see State.AppendRoutes.
	RouteChanged(filter string, old, now *Route)
	// RouteEnded reports that a Route that is not shared has ended for all its filters. The Node
	// calls purge on another goroutine, to free their memory.
	RouteEnded(r *Route, purge func(context.Context))
	// ClientClaimed reports that a client has connected to a node.
	ClientClaimed(node, clientID string, cleanStart bool)
	// ClaimWithdrawn reports that the last CONNECT of a client was refused. owner has its session,
	// unless that has ended meanwhile.
	ClaimWithdrawn(owner, clientID string)
	// WillClaimed tells the node that has the will of an earlier connection that the client has
	// connected again. The will is cancelled if its delay was not over [MQTT-3.1.3-9]. It is due if
	// it had no delay, or if the client has started a new session [MQTT-3.1.2-8].
	WillClaimed(node, clientID string, epoch uint64, due bool)
	// WillsChanged reports that Wills has changed for a client. It is called only if the nodes
	// share a store. index is the command's index in the replicated log.
	WillsChanged(index uint64, clientID string)
	// SessionMoved reports that a session has moved from one node to another.
	SessionMoved(clientID, from, to string)
	// SessionTook reports that a session has an entry of QoS 2. Unlike the other methods it is
	// called with the State locked: it must not ask the State for anything.
	SessionTook(clientID string, e *session.Entry)
	// SessionLacks reports that a session has moved without its entries after a number: its
	// previous owner got them after it had transferred the session. It is called like SessionTook,
	// and before that if the new owner has the same messages.
	SessionLacks(clientID string, behind uint64)
	// LocksChanged reports that LockHolder has changed for messages. index is the command's index
	// in the replicated log.
	LocksChanged(index uint64, messages []Digest)
	// LocksAged reports that a new round of locks has started. The present locks are forgotten
	// within the next rounds.
	LocksAged()
	// StoreChanged reports that Store has changed.
	StoreChanged()
	// Retain, Ban and Table apply the commands for which the Node has the state.
	Retain(index uint64, r *codec.Reader) any
	Ban(index uint64, r *codec.Reader) any
	Table(index uint64, r *codec.Reader) any
}

// State is the replicated state.
type State struct {
	node  Node
	ended func(clientID string) // see OnSessionEnded; it may be nil
	// Delivered records who has received which message that may be sent again. Part of it is local
	// to this node.
	Delivered dedup.Registry

	applied     atomic.Uint64 // the number of commands, which is the same on all nodes
	recordBytes atomic.Int64  // see RecordBytes

	routes atomic.Pointer[routeTable] // it is replaced with mu held

	mu        sync.RWMutex
	members   map[string]Member
	failures  map[string][]Failure         // by node, oldest first; at most MaxFailures each
	groups    map[string]map[string]*Route // by group, by node
	unshared  map[string]*ownRoute         // by node
	inherited []*Route                     // of failed nodes, oldest first
	lastRoute uint64                       // see Route.number

	// A client has structs or a record; see records.go.
	placements     map[string]*Placement // by ClientID
	sessions       map[string]*Session   // by ClientID
	mostPlacements int                   // since these maps were made
	records        records
	roleNumbers    map[string]uint32 // by role.appendKey
	changed        []string          // clients that this command may have changed
	changedWills   []string          // clients whose Wills this command has changed
	recent         recentClients

	backlog         backlog
	broadcasts      map[string]*fanout.Log // by node
	lastBroadcast   uint64                 // no position or broadcast has a greater number
	locks           lockTable
	store           Store
	epoch           uint64 // the last that was given to a claim
	membershipIndex uint64 // the last membership index
	version         uint64 // of sessions; grows with every view, see Session
}

// New returns an empty State that tells node of its changes.
func New(node Node) *State {
	s := &State{node: node, version: 1}
	s.reset()
	return s
}

func (s *State) reset() {
	s.ForgetRoutes()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.members = make(map[string]Member)
	s.failures = make(map[string][]Failure)
	s.groups = make(map[string]map[string]*Route)
	s.placements = make(map[string]*Placement)
	s.sessions = make(map[string]*Session)
	s.records = records{byID: new(chunks.Map), longLists: new(chunks.Map)}
	s.roleNumbers = make(map[string]uint32)
	s.changed = nil
	s.recent = recentClients{has: make(map[string]bool)}
	s.locks = lockTable{byMessage: make(map[Digest]heldLock)}
	s.store = Store{}
	s.broadcasts = make(map[string]*fanout.Log)
	s.release(int(s.backlog.bytes.Load()), int(s.backlog.listed.Load()))
	s.epoch = 0 // so that EndedBy excludes no session that is still to be restored
	s.applied.Store(0)
	s.recordBytes.Store(0)
	s.Delivered.Reset()
}

// Reset empties the State. Its epochs and its count of commands continue after the given ones.
func (s *State) Reset(epoch, applied uint64) {
	s.reset()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch = epoch
	s.applied.Store(applied)
}

// kind is the kind of a command, the first byte after the version.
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
	kindDedupRecords
	kindWills
	kindBeginWill
	kindAccept
	kindChangesAfterMove
	kindAcquireLocks
	kindReleaseLocks
	kindRestoreLock
	kindClaimAndBegin     // from level 3 on
	kindTable             // from level 4 on
	kindWithdraw          // from level 5 on
	kindAnnounced         // from level 6 on
	kindRoutesWithPeriods // from level 8 on
	kindAddBroadcast      // from level 9 on, like the next
	kindRemoveBroadcasts
)

func command(k kind) []byte { return append(record.New(), byte(k)) }

// RetainCommand starts a command that Node.Retain applies.
func RetainCommand() []byte { return command(kindRetain) }

// BanCommand starts a command that Node.Ban applies.
func BanCommand() []byte { return command(kindBan) }

// TableCommand starts a command that Node.Table applies.
func TableCommand() []byte { return command(kindTable) }

// Apply applies a command that node has proposed, and returns its result. If the command cannot be
// read, that is an error for which IsUnreadable is true, and the State may differ from that of the
// nodes that can read it. index is the command's place in the replicated log. Apply does not keep
// cmd.
func (s *State) Apply(index uint64, node string, cmd []byte) any {
	defer s.applied.Add(1)
	r, err := record.Open(cmd)
	if err != nil {
		return err
	}
	defer s.finishCommand(index)
	switch k := kind(r.Byte()); k {
	case kindRoutes, kindRoutesWithPeriods:
		return s.applyRoutes(node, r, k)
	case kindAnnounced:
		return s.applyAnnounced(node, r)
	case kindClaim:
		return s.applyClaim(node, r, false)
	case kindClaimAndBegin:
		return s.applyClaim(node, r, true)
	case kindWithdraw:
		return s.applyWithdraw(node, r)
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
	case kindAddBroadcast:
		return s.applyAddBroadcast(node, r)
	case kindRemoveBroadcasts:
		return s.applyRemoveBroadcasts(node, r)
	case kindBan:
		return s.node.Ban(index, r)
	case kindTable:
		return s.node.Table(index, r)
	case kindStore:
		return s.applyStore(index, node, r)
	case kindDedupRecords:
		return s.applyDedupRecords(node, r)
	case kindWills:
		return s.applyWills(node, r)
	case kindBeginWill:
		return s.applyBeginWill(node, r)
	case kindAccept:
		return s.applyAccept(node, r)
	case kindAcquireLocks:
		return s.applyAcquireLocks(index, node, r)
	case kindReleaseLocks:
		return s.applyReleaseLocks(index, r)
	case kindRestoreLock:
		return s.grantLocks(index, r)
	default:
		return fmt.Errorf("%w %d", errUnknownCommand, k)
	}
}

// finishCommand packs the clients that a command has changed, and tells the node whose Wills it has
// changed.
func (s *State) finishCommand(index uint64) {
	s.mu.Lock()
	s.packChanged()
	changed := s.changedWills
	s.changedWills = nil
	s.mu.Unlock()
	for _, id := range changed {
		s.node.WillsChanged(index, id)
	}
}

var errUnknownCommand = errors.New("shoal: unknown command")

// IsUnreadable reports whether a result of Apply means that the command has a later format, or is
// damaged.
func IsUnreadable(err error) bool {
	return errors.Is(err, errUnknownCommand) || errors.Is(err, record.ErrVersion) ||
		errors.Is(err, codec.ErrMalformed)
}

// MigrateCommand returns the command at which the nodes convert the state of the first release;
// see migrate.FirstLog. It changes no State by itself. It is a command of level 1 that no node
// proposes otherwise, so it needs no new level.
func MigrateCommand() []byte { return SessionsCommand() }

// Applied returns how many commands have been applied.
func (s *State) Applied() uint64 { return s.applied.Load() }

// now returns the first logical time after the command that is being applied.
func (s *State) now() uint64 { return dedup.TimeAfter(s.applied.Load() + 1) }

// Epoch returns the last epoch that was given to a claim.
func (s *State) Epoch() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.epoch
}

// MembershipIndex returns the index of the last membership change. A caller that has seen by
// IsMember that a node was evicted gets that index or a later one, though the change may not be
// fully applied yet.
func (s *State) MembershipIndex() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.membershipIndex
}

// IsUnawaited reports whether a command retains a QoS 0 message, for which no client waits.
func IsUnawaited(cmd []byte) bool {
	r, err := record.Open(cmd)
	return err == nil && kind(r.Byte()) == kindRetain && r.More() && r.Byte()&3 == 0
}

// MustNotBeRefused reports whether a command records what has already happened to sessions. If the
// log refused it for lack of space, the other nodes would remember a session or an exchange that is
// over. The nodes limit these commands themselves: one group of changes is proposed at a time, and
// clients wait for the others.
func MustNotBeRefused(cmd []byte) bool {
	r, err := record.Open(cmd)
	if err != nil {
		return false
	}
	k := kind(r.Byte())
	return k == kindChanges || k == kindChangesAfterMove || k == kindRelease ||
		k == kindDedupRecords || k == kindAddBroadcast || k == kindRemoveBroadcasts
}
