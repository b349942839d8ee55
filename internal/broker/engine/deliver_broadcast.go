package engine

import (
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/memory"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A broadcast is a message for many sessions. If it woke all of them at once, every other message
// would wait behind their changes. So the routing only notes it for the subscriptions in
// Sessions.absent. Such a session takes the broadcasts that it has missed whenever Sessions.Get
// returns it, which is before it can get a later message.
//
// Each broadcast has a goroutine that wakes its sessions, a portion for each commit. These
// goroutines take turns, so a small broadcast does not wait for a large one. The publisher's
// acknowledgement waits until the last session is stored.

const (
	// A message is a broadcast if it matches at least manyRecipients subscriptions. Counting the
	// subscriptions of absent clients takes time, so the count stops at mostCounted.
	manyRecipients, mostCounted = core.ManyRecipients, 1 << 14
	// A portion is the sessions that are woken for one commit. Other changes wait for that commit,
	// so the size of a portion is limited. wakeRecipients begins a portion when it has found
	// portionSessions sessions. Each session may take an entry from every broadcast in progress,
	// and wakePortion wakes only as many sessions as can take portionEntries entries together.
	portionSessions = 2048
	portionEntries  = 8 * portionSessions
	// maxBroadcastBytes limits the memory of the broadcasts in progress. Store.Throttle cannot slow
	// their publishers down, because their entries have not reached the store yet. A broadcast
	// counts as the memory of its message plus broadcastBytes.
	maxBroadcastBytes, broadcastBytes = 32 << 20, 8 << 10
)

// broadcasts has the broadcasts in progress.
type broadcasts struct {
	// These are guarded by Sessions.mu. The elements of list never change.
	list  []*broadcast
	last  uint64 // the number of the last broadcast
	bytes int

	// giving is held while a session takes broadcasts, before its lock. It guards their batches.
	giving sync.Mutex
	turn   chan struct{} // has an element during a portion
}

type broadcast struct {
	number uint64
	batch  *Batch // nil when all sessions have the message
}

// hasManyRecipients reports whether the routed message is a broadcast.
func (batch *Batch) hasManyRecipients() bool {
	return batch.recipients >= manyRecipients || batch.b.sleepsAtOnce()
}

// sharesEntry returns core.Entry.Broadcast for the routed message. The caller holds s.mu.
func (s *Session) sharesEntry(batch *Batch, m *core.Message) bool {
	cl := s.b.cluster
	return batch.hasManyRecipients() && m.IsWorthSharing(batch.recipients, s.queue.Bytes()) &&
		(cl == nil || cl.HasLevel(core.BroadcastLevel))
}

// WasDeferred reports whether the message is a broadcast for absent clients on this node.
func (r *Routed) WasDeferred() bool { return r.wasDeferred }

// isAwaited reports whether the publisher waits until the message is stored.
func (r *Routed) isAwaited() bool {
	return r.packet.QoS > 0 && r.durability != ack.DurabilityMemory
}

// isForManyAbsent reports whether the routed message should be deferred for absent clients.
func (batch *Batch) isForManyAbsent() bool {
	b, r := batch.b, &batch.routed
	switch {
	case !r.isAwaited() || b.journal == nil:
		return false // no acknowledgement would keep the publisher from running ahead
	case b.cluster == nil && (r.packet.QoS == 2 || r.id.Origin <= storedWillOrigin):
		return false // all its entries belong to one commit; see BeginExchange
	}
	absent := 0
	for _, p := range batch.absent.Matches(&b.sessions.absent, r.packet.TopicName, mostCounted) {
		if batch.mayQueueFor(p) {
			absent++
		}
	}
	batch.recipients += absent
	return absent >= manyRecipients || absent > 0 && b.sleepsAtOnce()
}

// deferForAbsent begins a broadcast, unless there is no room for it. adopted is the result of
// adoptionFor. Without room, deferForAbsent waits for that.
func (batch *Batch) deferForAbsent(adopted <-chan struct{}) bool {
	b, r := batch.b, &batch.routed
	bc := &broadcast{batch: batch.cloneRouted()}
	if adopted != nil {
		bc.batch.recipients = mostCounted // nobody knows yet
	}
	bytes := broadcastBytes + r.Message().Memory()
	q := &b.sessions.broadcasts
	b.sessions.mu.Lock()
	if q.bytes >= memory.Buffer(maxBroadcastBytes) {
		b.sessions.mu.Unlock()
		b.awaitAdoption(adopted)
		return false
	}
	batch.match() // a subscription may have moved since the last time
	batch.recipients = bc.batch.recipients
	q.last++
	bc.number = q.last
	q.list = append(slices.Clip(q.list), bc)
	q.bytes += bytes
	b.sessions.mu.Unlock()

	r.wasDeferred = true
	r.takers++
	finish := func(packets.ReasonCode) {}
	if r.isAwaited() {
		r.Pending().Add()
		finish = r.Pending().Finish
	}
	evicted := b.watchEviction()
	b.wg.Go(func() {
		b.awaitAdoption(adopted)
		b.wakeRecipients(bc)
		b.endBroadcast(bc, bytes, evicted).Then(finish)
	})
	return true
}

// cloneRouted returns a Batch with the routed message, in memory that outlives its packet.
func (batch *Batch) cloneRouted() *Batch {
	r := &batch.routed
	clone := &Batch{b: batch.b, recipients: batch.recipients}
	clone.pub = publishOfShared(r.Message())
	clone.pub.QoS, clone.pub.Retain = r.packet.QoS, r.packet.Retain
	clone.routed = *r
	c := &clone.routed
	c.packet, c.seenBy = &clone.pub, slices.Clone(r.seenBy)
	c.wait, c.batch, c.frame3, c.frame5, c.spaces = nil, nil, nil, nil, nil
	c.store = true // on all shards
	return clone
}

// wakeRecipients returns when all sessions have taken a broadcast, or the broker stops.
func (b *Broker) wakeRecipients(bc *broadcast) {
	var ids []string
	b.sessions.absent.Match(bc.batch.pub.TopicName, func(p chunks.Pair) bool {
		ids = append(ids, p.Member)
		for len(ids) >= portionSessions {
			ids = b.wakePortion(bc, ids)
		}
		return b.life.Err() == nil
	})
	for len(ids) > 0 {
		ids = b.wakePortion(bc, ids)
	}
}

// sleepsAfter reports whether a session has fallen asleep after it has taken a broadcast.
func (r *Sessions) sleepsAfter(id string, broadcast uint64) bool {
	_, record := r.find(id)
	return record != "" && readHead(record).lastBroadcast >= broadcast
}

// wakePortion waits for its turn, and lets some sessions take their broadcasts and fall asleep
// again. It returns the ClientIDs of the others, or none if the broker stops.
func (b *Broker) wakePortion(bc *broadcast, ids []string) (rest []string) {
	q := &b.sessions.broadcasts
	select {
	case q.turn <- struct{}{}:
		defer func() { <-q.turn }()
	case <-b.life.Done():
		return nil
	}
	list, _ := b.sessions.inProgress()
	n := min(len(ids), max(1, portionEntries/len(list)))
	var portion []*Session
	for _, id := range ids[:n] {
		if b.sessions.sleepsAfter(id, bc.number) {
			continue // it was in the portion of another broadcast
		}
		if s := b.sessions.Get(id); s != nil {
			portion = append(portion, s)
		}
	}
	// The waits only set the pace. The acknowledgements have their own.
	for _, s := range portion {
		_ = s.AwaitRead(b.life)
	}
	if len(portion) > 0 {
		_ = b.FlushStore(b.life)
	}
	for _, s := range portion {
		s.sleep()
	}
	return ids[n:]
}

func (r *Sessions) inProgress() (list []*broadcast, last uint64) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.broadcasts.list, r.broadcasts.last
}

// endBroadcast forgets a broadcast, and returns what its acknowledgement must still wait for.
func (b *Broker) endBroadcast(bc *broadcast, bytes int, evicted func() bool) *ack.Pending {
	q := &b.sessions.broadcasts
	q.giving.Lock()
	batch := bc.batch
	bc.batch = nil
	q.giving.Unlock()
	b.sessions.mu.Lock()
	q.list = slices.DeleteFunc(slices.Clone(q.list), func(o *broadcast) bool { return o == bc })
	q.bytes -= bytes
	b.sessions.mu.Unlock()
	batch.Flush()
	r := &batch.routed
	b.AwaitStored(r)
	if evicted() || b.life.Err() != nil {
		r.Refuse(packets.ServerUnavailable) // the next owner of some sessions lacks the message
	}
	return r.Pending()
}

// takeBroadcasts delivers the broadcasts that the session has missed. It returns false if the
// session has fallen asleep. The caller holds no lock.
func (s *Session) takeBroadcasts() (isLive bool) {
	if !s.inAbsent.Load() {
		return true
	}
	r := &s.b.sessions
	r.broadcasts.giving.Lock()
	defer r.broadcasts.giving.Unlock()
	list, last := r.inProgress()
	for _, bc := range list {
		if bc.batch != nil && s.matchBroadcast(bc) {
			bc.batch.updateClock()
			s.b.routeLocal(bc.batch, false)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastBroadcast = last
	return s.phase != PhaseAsleep
}

// matchBroadcast sets the matches in the batch of a broadcast to the subscriptions for which the
// session has missed it, and reports whether there are any.
func (s *Session) matchBroadcast(bc *broadcast) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bc.number <= s.lastBroadcast || !s.inAbsent.Load() || !s.phase.lives() {
		return false
	}
	batch := bc.batch
	batch.matches = batch.matches[:0]
	for sub := range s.subs.All() {
		if !sub.shared && topics.Match(sub.filter, batch.pub.TopicName) {
			batch.matches = append(batch.matches, sub)
		}
	}
	return len(batch.matches) > 0
}
