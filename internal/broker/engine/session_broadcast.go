package engine

import (
	"context"
	"iter"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fanout"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A session whose subscriptions are in Sessions.absent has a position in the fan-out log, whether
// it hibernates or not. It takes what it has missed before it gets another message, and before its
// subscriptions change. The limits of its queue apply then, as to any message. The caller holds
// s.mu for the methods here, except for CatchUp.

const (
	// A page has the broadcasts among pageNumbers numbers of the list.
	pageNumbers = 512
	// A session that has missed so many broadcasts waits for its turn when it returns, and its own
	// messages wait in the list.
	manyMissed = 64
)

var errManyReturn = &errs.Error{
	ReasonCode: packets.ServerBusy, Reason: "many clients are returning to long queues; try again",
}

// CatchUp takes the broadcasts page by page if they are many. Sessions do that one after the other,
// and with pauses, because the changes of all other clients would otherwise stand behind a whole
// fleet that returns. s may be nil.
func (s *Session) CatchUp(ctx context.Context) error {
	if s == nil || !s.inAbsent.Load() || s.b.journal == nil || !s.b.StoresBroadcasts() {
		return nil
	}
	q := &s.b.broadcasts
	last := q.last.Load() // a flood of further broadcasts must not keep the client waiting
	hasMany := func() (many bool) {
		s.VisitLive(func(live *Session) {
			s = live
			many = s.lastBroadcast < last && s.phase.Lives() && s.hasMissedMany()
		})
		return many
	}
	if !hasMany() {
		return nil
	}
	var pace *limits.FanoutPace
	select {
	case pace = <-q.pace:
		defer func() { q.pace <- pace }()
	case <-ctx.Done():
		return errManyReturn
	}
	for hasMany() {
		began, taken := time.Now(), 0
		s.VisitLive(func(live *Session) { taken = live.takePage(math.MaxUint64) })
		if !pace.Take(taken, s.b.pageNumbers(0)/2) {
			continue
		}
		// This wait only sets the pace.
		w := s.b.localWriter
		if (w == nil || !w.Fails()) && s.flushJournal(ctx, ack.DurabilityQuorum) == nil {
			pace.Committed(time.Since(began))
		}
		// While the nodes are busy with earlier sessions, the commit and the pause take longer.
		if !syncx.Sleep(ctx, time.Since(began)) {
			return errManyReturn
		}
	}
	return nil
}

func (s *Session) hasMissedMany() bool {
	if !s.lags() {
		return false
	}
	s.b.broadcasts.mu.RLock()
	defer s.b.broadcasts.mu.RUnlock()
	count := s.subscriptionsInList().count
	return count >= manyMissed || count > 0 && s.b.sleepsAtOnce()
}

func (s *Session) lags() bool {
	return s.inAbsent.Load() && s.lastBroadcast < s.b.broadcasts.last.Load()
}

// takeMissed delivers the broadcasts that the session has missed.
func (s *Session) takeMissed() {
	if s.inAbsent.Load() {
		s.takeThrough(s.b.broadcasts.last.Load())
	}
}

// takeThrough is takeMissed for the broadcasts up to a number, and returns how many it has taken.
// Others can use the list between the pages.
func (s *Session) takeThrough(last uint64) (taken int) {
	for s.lastBroadcast < last && s.lags() && s.phase.Lives() {
		taken += s.takePage(last)
	}
	return taken
}

// takePage is takeThrough for the next page.
func (s *Session) takePage(last uint64) int {
	if !s.lags() || !s.phase.Lives() {
		return 0
	}
	q := &s.b.broadcasts
	q.mu.RLock()
	defer q.mu.RUnlock()
	subs := s.subscriptionsInList()
	if subs.count > 0 && !s.phase.Collects() {
		last = min(last, subs.first+uint64(s.b.pageNumbers(len(subs.byTopic))))
	} else {
		last = math.MaxUint64
	}
	return s.takeFrom(subs, q.list.Cut(s.lastBroadcast, last))
}

// pageNumbers grows with the topics, since each page searches all of them.
func (b *Broker) pageNumbers(topics int) int {
	if b.sleepsAtOnce() {
		return 3
	}
	return max(pageNumbers, topics/2)
}

// takeFromList is takeMissed in one step, for a caller that holds broadcasts.mu.
func (s *Session) takeFromList() {
	s.takeFrom(s.subscriptionsInList(), math.MaxUint64)
}

// takeFrom takes the broadcasts up to a result of List.Cut. The caller holds broadcasts.mu.
func (s *Session) takeFrom(subs matching, through uint64) int {
	q := &s.b.broadcasts
	through = min(through, q.last.Load())
	defer func() { s.lastBroadcast = through }()
	for _, o := range q.untold {
		s.noteLost(o.Broadcast)
	}
	missed := s.missedBy(subs.all, through)
	if len(missed) == 0 {
		return 0
	}
	batch := s.b.NewBatch()
	defer batch.Release()
	// Copies of inherited messages may still arrive, or are among these.
	isRerouted := func(bc *fanout.Broadcast) bool { return bc.ReroutedAt != 0 }
	expectsCopies := time.Since(q.indexedAt) < dedup.RerouteTimeout ||
		slices.ContainsFunc(missed, isRerouted)
	for _, bc := range missed {
		batch.beginBroadcast(bc)
		batch.routed.isInherited = bc.FailedAt != 0 && expectsCopies
		s.lastBroadcast = bc.Number // see localStore.Enqueued
		matching := subs.byTopic[bc.Msg.TopicName]
		s.withRightsOf(bc, func() { s.deliverMissed(batch, s.entriesFor(bc, matching)) })
	}
	s.lastBroadcast = through
	s.hasTaken = s.hasPosition
	s.storePosition()
	return len(missed)
}

// beginBroadcast makes a broadcast the routed message. The caller holds broadcasts.mu.
func (batch *Batch) beginBroadcast(bc *fanout.Broadcast) {
	r := &batch.routed
	batch.recipients = fanout.ManyRecipients
	p := publishOfShared(bc.Msg)
	r.beginAgain(&p, bc.Msg, batch.nano)
	r.target.FailoverIndex = bc.ReroutedAt
	if batch.b.mayBeRepeated(bc) {
		r.origin = bc.Msg.Origin
	}
	if o := batch.b.broadcasts.open[bc]; o != nil {
		r.sequence = o.sequence
		r.wait = o.wait
	} else {
		r.durability = ack.DurabilityMemory // nobody waits
	}
}

// deliverMissed is Broker.deliver for the entries of one broadcast.
func (s *Session) deliverMissed(batch *Batch, entries []missedEntry) {
	if w := s.b.localWriter; w != nil && len(entries) > 1 {
		w.JoinAtomic()
		defer w.EndAtomic()
	}
	for i := range entries {
		e := &entries[i]
		e.Listed = s.b.StoresBroadcasts()
		s.place.markIfRepeated(&e.Entry, e.Msg.Origin) // also if its exchange is over
		taken := false
		if s.queuesMissed(e) {
			taken = s.enqueue(batch, e.sub, &e.Entry, s.b.filterOf(e.sub))
		} else {
			s.dropOffline(e.Msg.TopicName)
		}
		if taken {
			batch.delivered++
		}
		if taken || e.QoS == 0 { // any other drop is traced as such
			s.b.traceDelivery(batch, e.sub, e.QoS, taken)
		}
	}
}

func (s *Session) queuesMissed(e *missedEntry) bool {
	return e.QoS > 0 || s.b.queuesQoS0(e.Msg.TopicName) && !s.b.lacksRoomForQoS0(s.clientID)
}

// matching has the subscriptions of a session that match broadcasts after its position.
type matching struct {
	all     []*Subscription
	byTopic map[string][]*Subscription
	count   int    // of the broadcasts, once for each subscription
	first   uint64 // their least number
}

// apart yields each subscription alone, or all together if two of them match the same topic. So a
// device's own messages do not keep it from sharing the other results of missedSize.
func (m matching) apart() iter.Seq[matching] {
	return func(yield func(matching) bool) {
		for _, subs := range m.byTopic {
			if len(subs) > 1 {
				yield(m)
				return
			}
		}
		for i := range m.all {
			if !yield(matching{all: m.all[i : i+1], byTopic: m.byTopic}) {
				return
			}
		}
	}
}

func (s *Session) subscriptionsInList() (m matching) {
	for sub := range s.subs.All() {
		if sub.shared {
			continue
		}
		for topic, later := range s.b.broadcasts.list.Matching(sub.filter, s.lastBroadcast) {
			if m.byTopic == nil {
				m.byTopic = make(map[string][]*Subscription)
				m.first = math.MaxUint64
			}
			m.count += len(later)
			m.first = min(m.first, later[0].Number)
			m.byTopic[topic] = append(m.byTopic[topic], sub)
			if len(m.all) == 0 || m.all[len(m.all)-1] != sub {
				m.all = append(m.all, sub)
			}
		}
	}
	return m
}

// missedBy is List.Missed for some subscriptions.
func (s *Session) missedBy(subs []*Subscription, through uint64) []*fanout.Broadcast {
	if len(subs) == 0 {
		return nil
	}
	r := fanout.Reader{
		ClientID: s.clientID, Failovers: s.place.failoverIndexes(), Position: s.lastBroadcast,
		Through: through, Queued: s.lastBroadcast,
	}
	if u := s.place.Unread(); u != nil && s.phase.Collects() {
		r.Queued = u.lastBroadcast
	}
	for _, sub := range subs {
		r.Filters = append(r.Filters, sub.filter)
	}
	return s.b.broadcasts.list.Missed(&r)
}

// missedEntry is an entry for a broadcast, with the first subscription that it is for.
type missedEntry struct {
	core.Entry
	sub *Subscription
}

// entriesFor returns the entries that some subscriptions get of a broadcast. That is at most one
// [MQTT-3.3.4-2, -4], except with WithDeliveryPerSubscription.
func (s *Session) entriesFor(bc *fanout.Broadcast, subs []*Subscription) (list []missedEntry) {
	m := bc.Msg
	for _, sub := range subs {
		if !topics.Match(sub.filter, m.TopicName) || sub.isLaterThan(m.ID, bc.FirstBatch) ||
			!s.takesFor(sub, access.GrantedMessage{Topic: m.TopicName, Publisher: m.Publisher}) {
			continue
		}
		if len(list) == 0 || s.b.cfg.PerSubscription {
			list = append(list, missedEntry{core.Entry{Msg: m}, sub})
		}
		e := &list[len(list)-1]
		e.QoS = max(e.QoS, s.b.cfg.Compatibility.outgoing(sub.qos, m.QoS))
		e.Retain = e.Retain || m.Retain && sub.retainAsPublished
		e.SubIDs = append(e.SubIDs, sub.ids()...)
	}
	return list
}

// missedEntries returns the entries that the session would take from the list, whatever its limits.
func (s *Session) missedEntries() []core.Entry {
	if !s.lags() {
		return nil
	}
	s.b.broadcasts.mu.RLock()
	defer s.b.broadcasts.mu.RUnlock()
	return s.missedEntriesOf(s.subscriptionsInList())
}

// missedEntriesOf is missedEntries for some subscriptions. The caller holds broadcasts.mu.
func (s *Session) missedEntriesOf(subs matching) (entries []core.Entry) {
	for _, bc := range s.missedBy(subs.all, math.MaxUint64) {
		s.withRightsOf(bc, func() {
			for _, e := range s.entriesFor(bc, subs.byTopic[bc.Msg.TopicName]) {
				if s.queuesMissed(&e) {
					e.Seq = s.queue.Last() + uint64(len(entries)) + 1
					e.Listed = true
					entries = append(entries, e.Entry)
				}
			}
		})
	}
	return entries
}

// waitingInList returns those of missedEntries for which the queue has space.
func (s *Session) waitingInList() []core.Entry {
	room := s.missedSize().Len
	if room == 0 {
		return nil
	}
	entries := s.missedEntries()
	return entries[:min(room, len(entries))]
}

// dropMissed reports the broadcasts that an ending session has not taken.
func (s *Session) dropMissed() {
	for _, e := range s.missedEntries() {
		s.dropped(e.Msg.TopicName, e.QoS, metrics.DropSessionEnded)
	}
}

// missedSizes remembers results of missedSize, since most sessions of a fleet have the same.
type missedSizes struct {
	mu    sync.Mutex // after broadcasts.mu
	byKey map[string]core.Size
}

func (m *missedSizes) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.byKey = nil
}

// missedSize returns about how much the queue would grow if the session took its broadcasts.
func (s *Session) missedSize() core.Size {
	if !s.lags() {
		return core.Size{}
	}
	q := &s.b.broadcasts
	q.mu.RLock()
	defer q.mu.RUnlock()
	var size core.Size
	for subs := range s.subscriptionsInList().apart() {
		part := s.missedSizeOf(subs)
		size.Len += part.Len
		size.Bytes += part.Bytes
	}
	if size.Len == 0 {
		return size
	}
	average := max(1, size.Bytes/max(1, size.Len))
	limit := s.queueLimit()
	room := min(limit.Len-s.queue.Len(), (limit.Bytes-s.queue.Bytes())/average)
	if size.Len > room {
		return core.Size{Len: max(0, room), Bytes: max(0, room) * average}
	}
	return size
}

// missedSizeOf returns the size of missedEntriesOf. The caller holds broadcasts.mu.
func (s *Session) missedSizeOf(subs matching) core.Size {
	q := &s.b.broadcasts
	key := s.appendMissedKey(make([]byte, 0, 128), subs.all)
	q.sizes.mu.Lock()
	defer q.sizes.mu.Unlock()
	size, known := q.sizes.byKey[string(key)]
	if !known {
		for _, e := range s.missedEntriesOf(subs) {
			size.Len++
			size.Bytes += e.Msg.Cost()
		}
		const mostKeys = 4096
		if len(q.sizes.byKey)%mostKeys == 0 {
			q.sizes.byKey = make(map[string]core.Size)
		}
		q.sizes.byKey[string(key)] = size
	}
	return size
}

// appendMissedKey appends what missedEntries depends on, apart from the rare exceptions of a
// rerouted or repeated message.
func (s *Session) appendMissedKey(key []byte, subs []*Subscription) []byte {
	for _, n := range append(s.place.failoverIndexes(), 0, s.lastBroadcast, uint64(s.rightsStamp)) {
		key = codec.AppendUint(key, n)
	}
	for _, sub := range subs {
		g := s.grantOf(sub)
		key = append(key, byte(sub.qos))
		key = codec.AppendString(codec.AppendString(key, g.Filter), g.NoLocal)
		key = g.Restriction.Append(key)
	}
	return key
}

// LastBroadcast returns the position to store, which is 0 for none.
func (s *Session) LastBroadcast() uint64 {
	if !s.hasPosition {
		return 0
	}
	return s.lastBroadcast
}

func (s *Session) needsPosition() bool { return s.inAbsent.Load() && s.b.StoresBroadcasts() }

// storePosition stores the position, or that the session has none any more. That waits for
// FinishRestore while the entries are only collected.
func (s *Session) storePosition() {
	if s.durable && !s.phase.Collects() && (s.hasPosition || s.needsPosition()) {
		s.hasPosition = s.needsPosition()
		s.b.journal.Positioned(s)
	}
}

// reviewPosition is storePosition for a session that has taken nothing.
func (s *Session) reviewPosition() {
	if s.hasPosition != s.needsPosition() {
		s.storePosition()
	}
}

// position is what a pass over Sessions.absent needs to know of a session.
type position struct {
	lastBroadcast         uint64
	rightsStamp           access.Stamp
	hasPosition, mayCheck bool
	hasLoss               bool
}

func (s *Session) position() position {
	mayCheck := s.b.access.HasAuthorizer() && s.mayCheckAbsent()
	return position{s.lastBroadcast, s.rightsStamp, s.hasPosition, mayCheck, s.queue.HasLoss()}
}

// positionOf wakes nobody. A session that is not in Sessions.absent lacks nothing. The caller holds
// no lock.
func (r *Sessions) positionOf(id string) position {
	p := position{lastBroadcast: math.MaxUint64, hasPosition: true}
	if s, record := r.find(id); record != "" {
		p = readHead(record).position
	} else if s != nil && s.inAbsent.Load() {
		s.Visit(func() { p = s.position() })
	}
	return p
}
