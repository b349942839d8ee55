package engine

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Package backpressure has the rules for the queues of the system sessions. These files act
// on its decisions.

// systemQueues has the system sessions on this node, and what the application has said about them.
type systemQueues struct {
	backpressure.SystemSettings
	full   backpressure.FullCount
	review chan struct{} // has one element if reviewSystemQueues is due

	findUnused UnusedFunc
	doubtful   chan struct{} // has one element if a session may be undeclared; see watchDeclared

	assumedHandlers atomic.Int32 // see AssumeHandler

	mu        sync.Mutex // taken after Session.mu
	sessions  map[*Session]struct{}
	protected map[*Session]struct{} // see limits_protected.go
}

func (o *systemQueues) init() {
	o.full.Init()
	o.review = make(chan struct{}, 1)
	o.doubtful = make(chan struct{}, 1)
	o.sessions = make(map[*Session]struct{})
	o.protected = make(map[*Session]struct{})
}

func (o *systemQueues) all() []*Session {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Collect(maps.Keys(o.sessions))
}

func (o *systemQueues) has(s *Session) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, has := o.sessions[s]
	return has
}

// SetBridges tells the broker the names of its bridges, and those of dead letters.
func (b *Broker) SetBridges(names []string) {
	b.system.SetBridges(names)
	b.reviewSystemQueues()
}

// SetRefusing names the clients and groups whose full queues refuse messages; see package
// backpressure. dropping names the bridges and subscriptions whose full queues do not.
func (b *Broker) SetRefusing(names, dropping []string) {
	if b.system.SetRefusing(names, dropping) {
		b.applyProtection()
	}
	b.reviewSystemQueues()
}

// Refusing returns copies of the arguments of SetRefusing.
func (b *Broker) Refusing() (names, dropping []string) { return b.system.Refusing() }

// SystemSessions returns the ClientIDs of the system sessions on this node that belong to a
// bridge or to a stream, by kind. If name is not "", they are only those of the one with that name.
func (b *Broker) SystemSessions(kind naming.SystemKind, name string) []string {
	prefix := naming.BridgePrefix + name
	if kind == naming.KindStream {
		prefix = naming.StreamPrefix + name
	}
	return b.systemSessionsBelow(prefix, kind, name)
}

// systemSessionsBelow is SystemSessions for the ClientIDs that start with prefix.
func (b *Broker) systemSessionsBelow(prefix string, kind naming.SystemKind,
	name string,
) (ids []string) {
	for id := range b.sessions.records.From(prefix) {
		if !strings.HasPrefix(id, prefix) {
			break
		}
		k, n := naming.SplitSystemID(id)
		if s := b.sessions.liveSession(id); k == kind && (name == "" || n == name) && b.system.has(s) {
			ids = append(ids, s.clientID)
		}
	}
	return ids
}

// NamedQueues describes the sessions of durable subscriptions on this node, sorted by name.
func (b *Broker) NamedQueues() (list []metrics.NamedQueue) {
	for _, s := range b.system.all() {
		kind, name := naming.SplitSystemID(s.clientID)
		if kind != naming.KindSubscription || b.sessions.liveSession(s.clientID) != s {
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

func (b *Broker) reviewSystemQueues() {
	for _, s := range b.system.all() {
		s.Visit(s.system.review)
	}
}

// SystemQueue is the queue of a system session: that of a bridge, of a durable subscription, of
// dead letters or of a stream. Its exported methods read and change it without a client. The lock
// of the session guards its fields, and the callers of the other methods hold that.
type SystemQueue struct {
	s            *Session
	stream       *StreamQueue // nil unless it is the history of a stream; the pointer never changes
	bridge       *bridgeQueue // nil unless it is that of a bridge; the pointer never changes
	rules        backpressure.SystemLimit
	resized      syncx.Broadcast
	isRecounting bool // the goroutine of startRecount runs
}

// newSystemQueue returns nil for the session of a client.
func newSystemQueue(s *Session) *SystemQueue {
	if !naming.IsReserved(s.clientID) {
		return nil
	}
	b := s.b
	parts := limits.Parts{Accounts: &b.totals.Accounts, HasLimit: b.hasQueueLimit}
	q := &SystemQueue{s: s, rules: backpressure.NewSystemLimit(s.clientID, &b.system.SystemSettings,
		parts)}
	q.bridge = newBridgeQueue(s)
	if q.rules.IsStream() {
		q.stream = &StreamQueue{SystemQueue: q}
	}
	return q
}

// OpenQueue returns the queue of a system session. The errors are those of OwnedSession.
func (b *Broker) OpenQueue(ctx context.Context, id string) (*SystemQueue, error) {
	s, err := b.OwnedSession(ctx, id)
	if err != nil {
		return nil, err
	}
	return s.system, nil
}

// account returns the account in which the queue counts.
func (q *SystemQueue) account() *limits.Account {
	if q.stream != nil {
		return &q.s.b.totals.Streams
	}
	return &q.s.b.totals.Own
}

func (q *SystemQueue) limit() *backpressure.Limit  { return &q.rules.Limit }
func (q *SystemQueue) resize() backpressure.Change { return q.rules.Resize(q.s.fill()) }
func (q *SystemQueue) isUnused() bool              { return q.rules.IsUnused() }

// describe adds what the status says about the limits of the queue.
func (q *SystemQueue) describe(facts *monitor.QueueFacts) {
	facts.FullAt, facts.Drops = q.rules.FullAt(q.s.fill()), !q.rules.Refuses()
	facts.Tenant, facts.Part, facts.PartFullAt = q.rules.LargestTenant()
}

// open is called when the session starts to count. q may be nil.
func (q *SystemQueue) open() {
	if q == nil {
		return
	}
	b := q.s.b
	b.system.mu.Lock()
	b.system.sessions[q.s] = struct{}{}
	b.system.mu.Unlock()
	b.reservedIDs.SessionBegan()
	q.review()
}

// close undoes open. q may be nil.
func (q *SystemQueue) close() {
	if q == nil {
		return
	}
	b := q.s.b
	b.system.mu.Lock()
	delete(b.system.sessions, q.s)
	b.system.mu.Unlock()
	b.system.SetUndeclared(q.s.clientID, false)
	q.bridge.stopTimer()
	q.s.noteRoom(q.rules.End())
	q.resized.WakeAll()
}

// review applies changes of the settings to the queue. q may be nil.
func (q *SystemQueue) review() {
	if q == nil || !q.s.charge.IsOpen() {
		return
	}
	s := q.s
	var closedFor time.Duration
	if s.conn == nil && s.disconnectedAt != 0 {
		closedFor = time.Duration(s.b.Nano() - s.disconnectedAt)
	}
	if s.conn != nil {
		s.b.system.SetUndeclared(s.clientID, false)
	}
	s.renewLimits()
	s.queue.SetLimits(q.rules.Review(&s.limits.Core, s.isNamed(), closedFor))
	q.sizeChanged()
	if q.bridge.isDiscarding() {
		s.mark(dueTrim)
	}
}

// sizeChanged draws the conclusions from the size of the queue.
func (q *SystemQueue) sizeChanged() {
	q.resized.WakeAll()
	if q.mayBeUndeclared() {
		syncx.Notify(q.s.b.system.doubtful)
	}
	if q.rules.NeedsRecount(q.s.queueSize()) && !q.isRecounting {
		q.startRecount()
	}
	q.s.reviewRoom()
}

// Each calls fn for the messages whose numbers are greater than after, in order and with the
// session's lock held, until it returns false.
func (q *SystemQueue) Each(ctx context.Context, after uint64,
	fn func(number uint64, m *core.Message) bool,
) error {
	return q.s.eachEntry(ctx, after, func(e *core.Entry) bool { return fn(e.Seq, e.Msg) })
}

// Remove removes the unsent messages that choose selects among those whose numbers are
// greater than after, up to through. It returns their number when that is stored. They count as
// dropped unless reason is "". choose is called with the session's lock held.
func (q *SystemQueue) Remove(ctx context.Context, after, through uint64,
	reason metrics.DropReason, choose func(number uint64, m *core.Message) bool,
) (int, error) {
	s := q.s
	removal := sweeps.Drop
	if reason == "" {
		removal = sweeps.Remove
	}
	n := 0
	w := &sweeps.Sweep{Kind: sweeps.Ordered, Reason: reason, Next: after + 1}
	drop := metrics.DroppedEvent{ClientID: s.clientID, Reason: reason}
	w.Cause = monitor.CauseOfDrop(&drop, &s.b.system.SystemSettings)
	w.Wanted = func() bool { return w.Next <= through }
	w.Decide = func(e *core.Entry) sweeps.Fate {
		if e.Seq <= after || e.Seq > through || e.State != core.Queued || !choose(e.Seq, e.Msg) {
			return sweeps.Keep
		}
		n++
		return removal
	}
	s.lock()
	err := s.mayRemove()
	if err == nil {
		s.queue.sweepMemory(w, through)
		err = s.queue.awaitSweep(ctx, w)
	}
	removed := n
	s.unlock()
	if err != nil {
		return 0, err
	}
	return removed, s.AwaitStored(ctx)
}

// LastNumber returns the number of the message that was queued last.
func (q *SystemQueue) LastNumber() uint64 { return q.s.LastNumber() }

// Drops returns the messages that were dropped while the queue has been on this node.
func (q *SystemQueue) Drops() []monitor.DropCount { return q.s.history.Load().DropCounts() }

// The handler of a shoal.WithSubscription may have to publish before its message leaves the queue.
// If a limit that this queue has filled refused the handler, the queue would never drain. So the
// limit of a tenant does not refuse a handler, and full queues and the limit of the backlog have a
// reserve for handlers. That holds for all queues, because two handlers may publish to each other.

type handlerKey struct{}

// ForHandler returns the context for a handler, by which Publish recognises it.
func (b *Broker) ForHandler(ctx context.Context) context.Context {
	return context.WithValue(b.WithPublic(ctx), handlerKey{}, true)
}

// AssumeHandler lets all messages of the application count as those of a handler, until end is
// called. It is for a handler that does not pass its context to Publish.
func (b *Broker) AssumeHandler() (end func()) {
	b.system.assumedHandlers.Add(1)
	return func() { b.system.assumedHandlers.Add(-1) }
}

func (b *Broker) isByHandler(ctx context.Context, publisher string) bool {
	return !strings.HasPrefix(publisher, naming.BridgePrefix) &&
		(ctx.Value(handlerKey{}) != nil || b.system.assumedHandlers.Load() > 0)
}
