package engine

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/streamname"
)

// Package ownqueue has the rules for the queues of the broker's own sessions. These files act on
// its decisions.

// ownQueues has the broker's own sessions on this node, and what the program has said about them.
type ownQueues struct {
	ownqueue.Settings
	full   ownqueue.Full
	review chan struct{} // has one element if reviewOwnQueues is due

	findUnused UnusedFunc
	doubtful   chan struct{} // has one element if a session may be undeclared; see watchDeclared

	assumedHandlers atomic.Int32 // see AssumeHandler

	mu        sync.Mutex // taken after Session.mu
	sessions  map[*Session]struct{}
	protected map[*Session]struct{} // see protected_queue.go
}

func (o *ownQueues) init() {
	o.full.Init()
	o.review = make(chan struct{}, 1)
	o.doubtful = make(chan struct{}, 1)
	o.sessions = make(map[*Session]struct{})
	o.protected = make(map[*Session]struct{})
}

func (o *ownQueues) all() []*Session {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.sessions))
}

func (o *ownQueues) has(s *Session) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, has := o.sessions[s]
	return has
}

// SetBridges tells the broker the names of its bridges, and those of dead letters.
func (b *Broker) SetBridges(names []string) {
	b.own.SetBridges(names)
	b.reviewOwnQueues()
}

// SetRefusing names the clients and groups whose full queues refuse messages; see package
// protected. dropping names the bridges and subscriptions whose full queues do not.
func (b *Broker) SetRefusing(names, dropping []string) {
	if b.own.SetRefusing(names, dropping) {
		b.applyProtection()
	}
	b.reviewOwnQueues()
}

// Refusing returns copies of the arguments of SetRefusing.
func (b *Broker) Refusing() (names, dropping []string) { return b.own.Refusing() }

// OwnSessions returns the ClientIDs of the broker's own sessions on this node that belong to a
// bridge or to a stream, by kind. If name is not "", they are only those of the one with that name.
func (b *Broker) OwnSessions(kind ownqueue.Kind, name string) []string {
	prefix := ownqueue.BridgePrefix + name
	if kind == ownqueue.Stream {
		prefix = streamname.SessionPrefix + name
	}
	return b.ownSessionsBelow(prefix, kind, name)
}

// ownSessionsBelow is OwnSessions for the ClientIDs that begin with prefix.
func (b *Broker) ownSessionsBelow(prefix string, kind ownqueue.Kind, name string) (ids []string) {
	for id := range b.sessions.records.From(prefix) {
		if !strings.HasPrefix(id, prefix) {
			break
		}
		k, n := ownqueue.Split(id)
		if s := b.sessions.liveSession(id); k == kind && (name == "" || n == name) && b.own.has(s) {
			ids = append(ids, s.clientID)
		}
	}
	return ids
}

// NamedQueues describes the sessions of subscriptions with a Name on this node, sorted by name.
func (b *Broker) NamedQueues() (list []metrics.NamedQueue) {
	for _, s := range b.own.all() {
		kind, name := ownqueue.Split(s.clientID)
		if kind != ownqueue.Subscription || b.sessions.liveSession(s.clientID) != s {
			continue
		}
		messages, _ := b.QueueSize(s.clientID)
		list = append(list, metrics.NamedQueue{
			Name: name, Open: b.IsConnected(s.clientID), Messages: messages,
			OldestAge: s.Snapshot(false).OldestAge,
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
	ownqueue.Queue
	resized      syncx.Broadcast
	opening      Opening // see own_queue_streams.go
	isImporting  bool    // see QueueState
	isRecounting bool    // the goroutine of startRecount runs
}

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
	s.b.own.SetUndeclared(s.clientID, false)
	s.noteRoom(s.own.End())
	s.own.resized.WakeAll()
}

// reviewOwn applies changes of the settings to the queue. The caller holds s.mu.
func (s *Session) reviewOwn() {
	if !s.charge.IsOpen() {
		return
	}
	var closedFor time.Duration
	if s.conn == nil && s.disconnectedAt != 0 {
		closedFor = time.Duration(s.b.Nano() - s.disconnectedAt)
	}
	if s.conn != nil {
		s.b.own.SetUndeclared(s.clientID, false)
	}
	if s.b.limits.Load().ClientQueuesOnly {
		s.limits = s.b.limits.WithQueue(s.limits, limits.DefaultQueue().With(s.creator.get().Queue),
			s.limits.WhenFull)
	}
	s.queue.SetLimits(s.own.Review(&s.limits.Core, s.isNamed(), closedFor))
	s.ownChanged()
}

// ownChanged draws the conclusions from the size of the queue. The caller holds s.mu.
func (s *Session) ownChanged() {
	s.own.resized.WakeAll()
	if s.mayBeUndeclared() {
		syncx.Notify(s.b.own.doubtful)
	}
	if s.own.NeedsRecount(s.queueSize()) && !s.own.isRecounting {
		s.startRecount()
	}
	s.reviewRoom()
}
