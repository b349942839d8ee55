package engine

import (
	"iter"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Routing does not give a message to many subscriptions in Sessions.absent. It adds the message to
// a list, which package fanout describes, and the sessions take it when they wake
// (session_broadcast.go). The broadcast is open until its publisher can be answered:
//
//   - Where the list is stored, that takes one commit (store_broadcast.go).
//   - With Redis, a goroutine wakes all its sessions, a portion for each commit.
//     These goroutines take turns, so a small broadcast does not wait for a large one.

const (
	// A portion is the sessions that are woken for one commit. Other changes wait for that commit,
	// so a portion ends after so many sessions, or when these have taken so many broadcasts.
	portionSessions, portionEntries = 2048, 16384
)

// broadcasts has the list of this node.
type broadcasts struct {
	// mu is held for reading while a session takes broadcasts or moves its subscriptions. It is
	// taken after the lock of that session, and before Sessions.mu.
	mu        sync.RWMutex
	list      fanout.Log
	last      atomic.Uint64 // the position after all broadcasts so far
	index     uint64        // the membership index of the last InheritBroadcasts
	indexedAt time.Time     // when that was
	open      map[*fanout.Broadcast]*openBroadcast
	budget    *limits.Fanout
	room      syncx.Broadcast // the budget has more room

	reviewed uint64 // the last number that passDenied has seen; only its goroutine uses it

	// untold has the messages that the list has had no space for, until their sessions are marked.
	untold []*openBroadcast
	toTell *syncx.Batcher[*openBroadcast]

	sizes   missedSizes
	toStore *syncx.Batcher[*openBroadcast]
	lost    *syncx.Batcher[loss]
	toCheck chan []string // ClientIDs for runAuthorizationChecks
	changed chan struct{} // wakes reviewBroadcasts
	turn    chan struct{} // has an element during a portion
	// Whoever has received the Pace has the turn in CatchUp.
	pace chan *limits.FanoutPace
	// unpositioned grows when a session in Sessions.absent has no stored position. positioned is
	// its value before the last storePositions.
	unpositioned, positioned atomic.Uint64
}

func (q *broadcasts) init(budget *limits.Fanout) {
	q.budget = budget
	q.last.Store(fanout.First)
	q.open = make(map[*fanout.Broadcast]*openBroadcast)
	q.toStore = syncx.NewBatcher[*openBroadcast]()
	q.toTell = syncx.NewBatcher[*openBroadcast]()
	q.lost = syncx.NewBatcher[loss]()
	q.toCheck = make(chan []string, 1)
	q.changed = make(chan struct{}, 1)
	q.turn = make(chan struct{}, 1)
	q.pace = make(chan *limits.FanoutPace, 1)
	q.pace <- new(limits.FanoutPace)
}

// openBroadcast is a broadcast whose publisher has no answer yet.
type openBroadcast struct {
	*fanout.Broadcast
	sequence core.SequenceID
	wait     *ack.Pending
	adopted  <-chan struct{} // see adoptionFor
	evicted  func() bool
}

// WasDeferred reports whether the message is a broadcast whose sessions are woken in portions.
func (r *Routed) WasDeferred() bool { return r.wasDeferred }

// mayDefer reports whether the routed message can be a broadcast.
func (batch *Batch) mayDefer() bool {
	b, r := batch.b, &batch.routed
	if b.cluster == nil && (r.id.Origin <= storedWillOrigin ||
		r.packet.QoS == 2 && !b.StoresBroadcasts()) {
		return false // all its entries belong to one commit; see BeginExchange
	}
	return b.StoresBroadcasts() || b.broadcasts.hasRoomToOpen()
}

func (q *broadcasts) hasRoomToOpen() bool {
	q.mu.RLock()
	defer q.mu.RUnlock()
	return q.budget.MayOpen()
}

// deferForAbsent adds the routed message to the list. adopted is the result of adoptionFor.
func (batch *Batch) deferForAbsent(adopted <-chan struct{}) {
	b, r := batch.b, &batch.routed
	q := &b.broadcasts
	o := &openBroadcast{sequence: r.sequence, adopted: adopted, evicted: b.watchEviction()}
	stores := b.StoresBroadcasts()
	q.mu.Lock()
	defer q.mu.Unlock()
	batch.match() // a subscription may have moved since the last time
	batch.recipients = max(batch.recipients, fanout.ManyRecipients)
	if stores && adopted == nil && !b.admitBroadcast(r) {
		return
	}
	o.Broadcast = b.newBroadcast(r)
	q.list.Add(o.Broadcast)
	q.sizes.reset()
	r.takers++
	r.lacksRoom = stores && q.budget.LacksRoom(o.Msg)
	finish := func(packets.ReasonCode) {}
	if r.packet.QoS > 0 && (r.durability != ack.DurabilityMemory || r.lacksRoom || !stores) {
		r.Pending().Add()
		finish = r.Pending().Finish
	}
	o.wait = ack.NewPending(finish)
	b.awaitPass(o.wait)
	if stores && b.cluster == nil {
		b.storeLocally(o)
		return
	}
	q.open[o.Broadcast] = o
	q.budget.Open(o.Msg)
	if stores {
		r.toStore = o // see routeLocal
		return
	}
	r.wasDeferred = true
	b.wg.Go(func() { b.giveToAll(o) })
}

// newBroadcast returns the next broadcast. The caller holds broadcasts.mu, so no session is taking
// an earlier copy.
func (b *Broker) newBroadcast(r *Routed) *fanout.Broadcast {
	q := &b.broadcasts
	bc := &fanout.Broadcast{
		Key: fanout.Key{Number: q.last.Add(1)}, Msg: r.Message(), Index: q.index,
		ReroutedAt: r.target.FailoverIndex, SentAt: r.target.SentAt,
		FirstBatch: r.target.FirstBatch, Except: slices.Clone(r.target.SeenBy),
		RightsEpoch: packets.Some(b.access.Epoch().Now()),
	}
	switch {
	case r.target.HeldBack:
		bc.SentAt = r.target.FailoverIndex
	case !r.target.IsSet() && r.senderIndex != 0: // see History.IsUnknownAt
		bc.Index = min(q.index, r.senderIndex)
	case r.target.IsSet() &&
		b.cluster.State().FailuresAfter(r.target.FailoverIndex) >= fsm.MaxFailures:
		bc.ReroutedAt = 0 // the sessions may have forgotten that failover; see Target.Includes
	}
	if o := r.origin; o != nil {
		had := b.cluster.State().Delivered.SessionsWith(bc.Msg.Publisher, o)
		bc.Except = slices.Compact(slices.Sorted(slices.Values(append(had, bc.Except...))))
		bc.Repeats = b.originalOf(bc.Msg)
	}
	return bc
}

// originalOf returns Broadcast.Repeats for a message with an Origin. The caller holds
// broadcasts.mu.
func (b *Broker) originalOf(m *core.Message) core.ID {
	key := dedup.KeyOf(m.Origin)
	for _, earlier := range b.broadcasts.list.Matching(m.TopicName, 0) {
		for _, bc := range earlier {
			if o := bc.Msg.Origin; o != nil && dedup.KeyOf(o) == key &&
				bc.Msg.Publisher == m.Publisher && dedup.Repeats(m.Origin, o.At) &&
				b.mayBeRepeated(bc) {
				return bc.Original()
			}
		}
	}
	return core.ID{}
}

// mayBeRepeated reports whether the exchange of a broadcast with its publisher is not over. The
// caller holds broadcasts.mu.
func (b *Broker) mayBeRepeated(bc *fanout.Broadcast) bool {
	m := bc.Msg
	return m.Origin != nil && (b.broadcasts.open[bc] != nil ||
		b.cluster.State().Delivered.Has(m.Publisher, m.Origin, dedup.ListWith(m.ID)))
}

// giveToAll closes broadcasts that are not stored, when all their sessions have taken them.
func (b *Broker) giveToAll(open ...*openBroadcast) {
	var list []*fanout.Broadcast
	for _, o := range open {
		b.awaitAdoption(o.adopted)
		list = append(list, o.Broadcast)
	}
	b.wakeInPortions(b.laggingClients(list), math.MaxUint64)
	for _, o := range open {
		b.journal.Await(o.wait, ack.Durability(o.Msg.Durability()))
		b.closeBroadcast(o, false)
	}
}

// closeBroadcast lets the publisher of a broadcast be answered.
func (b *Broker) closeBroadcast(o *openBroadcast, isStored bool) {
	q := &b.broadcasts
	q.mu.Lock()
	delete(q.open, o.Broadcast)
	q.budget.Close(o.Msg)
	q.room.WakeAll()
	copies := q.list.Copies(o.Msg.ID) // none after an eviction
	if isStored && slices.Contains(copies, o.Broadcast) {
		q.markStored(o.Msg)
	} else if !q.budget.IsStored(o.Msg) && !slices.ContainsFunc(copies, q.isOpen) {
		q.forgetMessage(o.Msg)
	}
	waits := isStored && q.budget.LacksRoom(o.Msg)
	q.mu.Unlock()
	if o.evicted() || b.life.Err() != nil {
		o.wait.Fail(packets.ServerUnavailable) // the next owner of some sessions lacks the message
	}
	b.answerBroadcast(o, waits)
}

func (q *broadcasts) isOpen(bc *fanout.Broadcast) bool { return q.open[bc] != nil }

// laggingClients returns the ClientIDs of the sessions that lie before one of some broadcasts, and
// have a subscription that matches it.
func (b *Broker) laggingClients(list []*fanout.Broadcast) iter.Seq[string] {
	return func(yield func(string) bool) {
		for filter, last := range b.lastByFilter(list) {
			for p := range b.sessions.absent.Members(filter) {
				if b.sessions.positionOf(p.Member).lastBroadcast < last && !yield(p.Member) {
					return
				}
			}
		}
	}
}

// lastByFilter returns the filters in Sessions.absent that match some broadcasts, each with the
// greatest number among those.
func (b *Broker) lastByFilter(list []*fanout.Broadcast) map[string]uint64 {
	last := make(map[string]uint64)
	for topic, number := range lastByTopic(list) {
		for _, filter := range b.sessions.absent.MatchingFilters(topic) {
			last[filter] = max(last[filter], number)
		}
	}
	return last
}

func lastByTopic(list []*fanout.Broadcast) map[string]uint64 {
	last := make(map[string]uint64)
	for _, bc := range list {
		last[bc.Msg.TopicName] = max(last[bc.Msg.TopicName], bc.Number)
	}
	return last
}

// wakeInPortions lets sessions take their broadcasts up to a number, and hibernate again.
func (b *Broker) wakeInPortions(ids iter.Seq[string], last uint64) {
	b.changeInPortions(ids, func(s *Session) int {
		defer s.reviewPosition()
		return s.takeThrough(min(last, b.broadcasts.last.Load()))
	})
}

// changeInPortions wakes sessions, and lets them hibernate again when the store has their changes.
// change is called with the session's lock held, and returns how many entries it has added.
func (b *Broker) changeInPortions(ids iter.Seq[string], change func(*Session) int) {
	next, stop := iter.Pull(ids)
	defer stop()
	for more := true; more; {
		select {
		case b.broadcasts.turn <- struct{}{}:
			more = b.wakePortion(next, change)
			<-b.broadcasts.turn
		case <-b.life.Done():
			return
		}
	}
}

// wakePortion wakes the next sessions, and reports whether there may be more.
func (b *Broker) wakePortion(next func() (string, bool), change func(*Session) int) (more bool) {
	var portion []*Session
	for entries := 0; len(portion) < portionSessions && entries < portionEntries; {
		var id string
		id, more = next()
		if !more {
			break
		}
		b.sessions.Wake(id).VisitLive(func(s *Session) {
			entries += change(s)
			portion = append(portion, s)
		})
	}
	// The waits only set the pace. The acknowledgements have their own.
	for _, s := range portion {
		_ = s.place.AwaitRead(b.life)
	}
	if len(portion) > 0 {
		_ = b.FlushStore(b.life)
	}
	for _, s := range portion {
		s.sleep()
	}
	return more && b.life.Err() == nil
}
