package engine

import (
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/fullqueue"
	"github.com/shoalmq/shoal/internal/broker/protected"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// The broker's own sessions are those of bridges, dead letters, streams, and subscriptions with a
// Name. They belong to no tenant, and count for no limit that clients share. Their queues have the
// messages of many publishers, so the publishers pay for them:
//
//   - A tenant's messages count for that tenant (own_queue_tenants.go). If it has a limit, they
//     take no room from the others.
//   - A full queue refuses its publishers, unless the operator lets it drop (own_queue_refusal.go).

// These begin the ClientIDs of bridges and of their dead letters.
const (
	BridgePrefix      = ReservedPrefix + "bridge/"
	DeadLettersPrefix = ReservedPrefix + "dead-letters/"
)

// SubscriptionLetters begins the name that the dead letters of a subscription have in place of the
// name of a bridge.
const SubscriptionLetters = "subscription/"

// ownKind is the kind of one of the broker's own sessions. The texts are for the status.
type ownKind string

const (
	ownBridge       ownKind = "bridge"
	ownDeadLetters  ownKind = "dead letters"
	ownStream       ownKind = "stream"
	ownSubscription ownKind = "subscription"
)

// splitOwn returns the kind of a reserved ClientID, and the name of what it belongs to.
func splitOwn(clientID string) (ownKind, string) {
	if name, ok := strings.CutPrefix(clientID, BridgePrefix); ok {
		name, _, _ = strings.Cut(name, "@") // a spread bridge has a session on each node
		return ownBridge, name
	}
	if name, ok := strings.CutPrefix(clientID, DeadLettersPrefix); ok {
		return ownDeadLetters, name
	}
	if name, _, ok := streamname.SplitSession(clientID); ok {
		return ownStream, name
	}
	return ownSubscription, strings.TrimPrefix(clientID, ReservedPrefix)
}

// ownQueues has the broker's own sessions on this node, and what the program has said about them.
type ownQueues struct {
	// full counts the queues on this node that refuse messages. It has one more while there is such
	// a queue on another node. So a message needs one load to pass.
	full      atomic.Int32
	elsewhere atomic.Pointer[fullqueue.Reports] // see SetFullElsewhere
	changed   chan struct{}                     // see FullQueuesChanged
	// hasTenants is set from the first tenant on. Only then is it worth reading a stored queue.
	hasTenants atomic.Bool
	review     chan struct{} // has one element if reviewOwnQueues is due

	assumedHandlers atomic.Int32 // see AssumeHandler

	names   atomic.Pointer[protected.Names] // the clients and groups among refusing
	streams atomic.Pointer[map[string]int]  // see SetStreams

	mu        sync.Mutex // taken after Session.mu
	sessions  map[*Session]struct{}
	protected map[*Session]struct{} // see protected_queue.go
	bridges   []string
	refusing  []string
	dropping  []string
}

func (o *ownQueues) init() {
	o.changed = make(chan struct{}, 1)
	o.review = make(chan struct{}, 1)
	o.sessions = make(map[*Session]struct{})
	o.protected = make(map[*Session]struct{})
}

func (o *ownQueues) all() []*Session {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.sessions))
}

// isRemoved reports whether a reserved ClientID is of a bridge or a stream that this node lacks.
func (o *ownQueues) isRemoved(clientID string) bool {
	kind, name := splitOwn(clientID)
	if kind == ownStream {
		return o.streamRoom(clientID) == 0
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	return kind != ownSubscription && !slices.Contains(o.bridges, name)
}

// refuses reports whether the full queue with a reserved ClientID refuses messages.
func (o *ownQueues) refuses(clientID string) bool {
	kind, name := splitOwn(clientID)
	o.mu.Lock()
	defer o.mu.Unlock()
	return kind == ownStream || kind != ownDeadLetters && !slices.Contains(o.dropping, name)
}

// SetBridges tells the broker the names of its bridges, and those with SubscriptionLetters.
func (b *Broker) SetBridges(names []string) {
	b.own.mu.Lock()
	b.own.bridges = slices.Clone(names)
	b.own.mu.Unlock()
	b.reviewOwnQueues()
}

// SetRefusing names the clients and groups whose full queues refuse messages; see package
// protected. dropping names the bridges and subscriptions whose full queues do not.
func (b *Broker) SetRefusing(names, dropping []string) {
	b.own.mu.Lock()
	b.own.refusing = slices.Clone(names)
	b.own.dropping = slices.Clone(dropping)
	b.own.mu.Unlock()
	b.setProtected(protected.Of(names))
	b.reviewOwnQueues()
}

// Refusing returns copies of the arguments of SetRefusing.
func (b *Broker) Refusing() (names, dropping []string) {
	b.own.mu.Lock()
	defer b.own.mu.Unlock()
	return slices.Clone(b.own.refusing), slices.Clone(b.own.dropping)
}

// BridgeSessions returns the ClientIDs of the sessions that a bridge has on this node.
func (b *Broker) BridgeSessions(bridge string) (ids []string) {
	for _, s := range b.own.all() {
		kind, name := splitOwn(s.clientID)
		if kind == ownBridge && name == bridge && b.sessions.liveSession(s.clientID) == s {
			ids = append(ids, s.clientID)
		}
	}
	return ids
}

// NamedQueues describes the sessions of subscriptions with a Name on this node, sorted by name.
func (b *Broker) NamedQueues() (list []metrics.NamedQueue) {
	for _, s := range b.own.all() {
		kind, name := splitOwn(s.clientID)
		if kind != ownSubscription || b.sessions.liveSession(s.clientID) != s {
			continue
		}
		messages, _ := b.QueueSize(s.clientID)
		list = append(list, metrics.NamedQueue{
			Name: name, Open: b.IsConnected(s.clientID), Messages: messages,
			OldestAge: s.Detail(false).OldestAge,
		})
	}
	slices.SortFunc(list, func(x, y metrics.NamedQueue) int {
		return strings.Compare(x.Name, y.Name)
	})
	return list
}

func (b *Broker) reviewOwnQueues() {
	for _, s := range b.own.all() {
		s.Visit(s.reviewOwn)
	}
}

// ownQueue is the further state of one of the broker's own sessions. It is guarded by the
// session's lock.
type ownQueue struct {
	refusingQueue
	refuses     bool // when it is full; see SetRefusing
	unused      bool // nobody is going to empty the queue, so it must stop no publisher
	isForgotten bool // see forgottenAfter
	parts       quota.Parts
	isStream    bool // never changes; see own_queue_streams.go
	opening     Opening
	isImporting bool // see QueueState
	resized     syncx.Broadcast
	recount     *recount // nil unless the queue is being read, or was a moment ago
}

// forgottenAfter is how long a subscription with a Name may be closed before it counts as
// forgotten. Its messages then count for no tenant.
const forgottenAfter = time.Hour

// beginOwn is called when the session begins to count. The caller holds s.mu.
func (s *Session) beginOwn() {
	s.b.own.mu.Lock()
	s.b.own.sessions[s] = struct{}{}
	s.b.own.mu.Unlock()
	s.b.reservedIDs.SessionBegan()
	s.reviewOwn()
}

// endOwn undoes beginOwn. The caller holds s.mu.
func (s *Session) endOwn() {
	s.b.own.mu.Lock()
	delete(s.b.own.sessions, s)
	s.b.own.mu.Unlock()
	s.own.parts.Replace(nil)
	s.setFull(false)
	s.own.resized.WakeAll()
}

// reviewOwn applies changes of the settings to the queue. The caller holds s.mu.
func (s *Session) reviewOwn() {
	if s.charge.account == nil {
		return
	}
	o := s.own
	o.refuses = s.b.own.refuses(s.clientID) || s.isNamed()
	kind, _ := splitOwn(s.clientID)
	o.isForgotten = kind == ownSubscription && s.conn == nil && s.disconnectedAt != 0 &&
		time.Duration(s.b.Nano()-s.disconnectedAt) > forgottenAfter
	o.unused = o.isForgotten && !o.refuses || s.b.own.isRemoved(s.clientID)
	o.parts.Most = quota.Size(s.queueLimit())
	if o.unused || o.isForgotten {
		o.parts.Replace(nil)
	}
	o.parts.Review()
	o.limits = s.limits.core
	o.limits.Overflow = core.Overflow{} // ownRoom includes it
	o.limits.DropOldest = o.limits.DropOldest && !o.isStream
	o.limits.KeepsExpired = o.isStream
	s.queue.SetLimits(&o.limits)
	s.ownChanged()
}

// minHeadroom is the least by which a queue may exceed its limits for messages that have no other
// place, such as those of a group's member whose session has ended.
const minHeadroom = 64 << 20

// plusCapped adds to a limit, and leaves package session room to multiply the result.
func plusCapped(limit, more int) int { return limit + max(0, min(more, math.MaxInt/4-limit)) }

func (s *Session) headroom() int { return max(s.limits.QueuedBytes, minHeadroom) }

// ownRoom returns the size at which the queue is full. The messages of tenants with a limit take
// none of it, since their publishers are refused in time. The caller holds s.mu.
func (s *Session) ownRoom() quota.Size {
	o := s.own
	if o.isStream && !o.unused {
		return quota.Size{Len: math.MaxInt32, Bytes: s.b.own.streamRoom(s.clientID)}
	}
	exempt := o.parts.Limited()
	if s.needsRecount() { // the messages that are not counted yet may be theirs
		uncounted := s.queueSize().Minus(o.parts.All())
		exempt = exempt.Plus(quota.Size{Len: max(0, uncounted.Len), Bytes: max(0, uncounted.Bytes)})
	}
	limit := s.queueLimit()
	return quota.Size{
		Len:   plusCapped(limit.Len, exempt.Len),
		Bytes: plusCapped(limit.Bytes, min(exempt.Bytes, s.headroom())),
	}
}

// ownChanged draws the conclusions from the size of the queue. The caller holds s.mu.
func (s *Session) ownChanged() {
	o := s.own
	o.resized.WakeAll()
	if s.needsRecount() && o.recount == nil {
		s.startRecount()
	}
	room := s.ownRoom()
	o.limits.QueuedMessages = room.Len
	o.limits.QueuedBytes = room.Bytes
	if !o.refuses {
		s.setFull(false)
		return
	}
	// A removed bridge keeps the headroom, so that nothing is lost while it is being replaced.
	s.refuseAt(room, !o.unused)
}
