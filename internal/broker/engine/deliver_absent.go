package engine

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// mostVisited is the number of matching subscriptions in Sessions.absent from which on routing
// looks at no further one, whatever their QoS.
const mostVisited = 1024

// matchAll is match for a message that is about to be delivered. It also wakes the sessions that
// must queue the message, and adds their subscriptions, unless the message becomes a broadcast for
// them. It reports whether there is a subscriber beyond batch.matches.
func (batch *Batch) matchAll() (others bool) {
	b := batch.b
	r := &b.sessions
	topic := batch.routed.packet.TopicName
	adopted := b.adoptionFor(topic)
	version := r.absent.Version()
	wasEmpty := r.absent.Len() == 0
	batch.match()
	staysEmpty := wasEmpty && r.absent.Len() == 0 && r.absent.Version() == version
	if adopted == nil && staysEmpty || batch.routed.groupsOnly {
		return false
	}
	if batch.passesAbsentOver(adopted) {
		return true
	}
	r.mu.RLock() // no subscription moves between the indexes meanwhile
	batch.match()
	pairs := batch.absent.Matches(&r.absent, topic, math.MaxInt)
	r.mu.RUnlock()
	if len(pairs) == 0 {
		return false
	}
	batch.woken = append(batch.woken[:0], batch.matches...)
	for len(pairs) > 0 {
		n := 1
		for n < len(pairs) && pairs[n].Member == pairs[0].Member {
			n++
		}
		batch.wakeFor(pairs[:n])
		pairs = pairs[n:]
	}
	batch.matches = batch.woken
	batch.recipients = len(batch.matches)
	return true
}

// passesAbsentOver takes care of a message for many offline clients without visiting them, and
// reports whether it has. adopted is the result of adoptionFor.
func (batch *Batch) passesAbsentOver(adopted <-chan struct{}) bool {
	b, r := batch.b, &batch.routed
	isQueued := b.mayQueue(r.packet.TopicName, r.QoS(), 2)
	if isQueued && adopted != nil && !b.broadcasts.hasRoomToOpen() {
		b.awaitAdoption(adopted)
		adopted = nil
	}
	pairs := batch.absent.Matches(&b.sessions.absent, r.packet.TopicName, mostVisited)
	switch {
	case !isQueued && len(pairs) >= mostVisited:
		if r.isDroppedOffline() {
			b.loseRouted(r, metrics.DropOffline, limits.Cause{})
		}
	case isQueued && (adopted != nil || b.belongsInList(pairs, r.packet.TopicName, r.QoS())) &&
		batch.mayDefer():
		batch.deferForAbsent(adopted)
	default:
		return false
	}
	return true
}

// belongsInList reports whether a message is a broadcast because of some of its matches. That is
// so if many sessions would queue the message, or if one would first copy many broadcasts.
func (b *Broker) belongsInList(pairs []chunks.Pair, topic string, qos packets.QoS) bool {
	queues, spares := 0, false
	areFew := len(pairs) < fanout.ManyRecipients
	for _, p := range pairs[:min(len(pairs), mostVisited)] {
		if b.mayQueue(topic, qos, packets.QoS(p.Value[0])) {
			queues++
			spares = spares || areFew && b.sparesCopies(p.Member, topic)
		}
	}
	return len(pairs) >= mostVisited || queues >= fanout.ManyRecipients || spares ||
		queues > 0 && b.sleepsAtOnce()
}

// sparesCopies reports whether a message should wait in the list behind the many broadcasts that a
// session has missed. A flood of one topic goes to the session's queue, whose limits then apply.
func (b *Broker) sparesCopies(clientID, topic string) (spares bool) {
	q := &b.broadcasts
	position := b.sessions.positionOf(clientID).lastBroadcast
	if position > q.last.Load() || q.last.Load()-position < manyMissed || !b.StoresBroadcasts() {
		return false
	}
	q.mu.RLock()
	hasRoom := q.budget.HasRoomToSpare(topic)
	for _, waiting := range q.list.Matching(topic, position) {
		hasRoom = hasRoom && len(waiting) < manyMissed
	}
	q.mu.RUnlock()
	if !hasRoom {
		return false
	}
	if s := b.sessions.Peek(clientID); s != nil {
		s.Visit(func() { spares = s.hasMissedMany() })
	}
	return spares
}

func (b *Broker) isForManyAbsent(m *core.Message) bool {
	pairs := new(chunks.Recent).Matches(&b.sessions.absent, m.TopicName, mostVisited)
	return b.belongsInList(pairs, m.TopicName, m.QoS)
}

// isDroppedOffline reports whether it counts as a drop that an offline client does not get the
// message.
func (r *Routed) isDroppedOffline() bool {
	return !naming.IsServerTopic(r.packet.TopicName) && !r.target.IsSet() && !r.seen
}

// wakeFor adds the subscriptions of one session to batch.woken. A message that the session would
// only drop does not wake it.
func (batch *Batch) wakeFor(pairs []chunks.Pair) {
	b, r := batch.b, &batch.routed
	id := pairs[0].Member
	isQueued := slices.ContainsFunc(pairs, func(p chunks.Pair) bool {
		return b.mayQueue(r.packet.TopicName, r.QoS(), packets.QoS(p.Value[0]))
	})
	if !isQueued && b.sessions.sleepsUnrestricted(id) {
		if r.isDroppedOffline() {
			b.drops.Drop(metrics.DroppedEvent{
				ClientID: id, TopicName: r.packet.TopicName,
				Reason: metrics.DropOffline,
			})
		}
		return
	}
	b.sessions.Wake(id).VisitLive(func(s *Session) {
		for _, p := range pairs {
			if sub := s.subs.Get(p.Filter); sub != nil {
				batch.woken = append(batch.woken, sub)
			}
		}
		if u := s.place.Unread(); u != nil {
			b.cluster.node.Hurry(u)
		}
	})
}

// mayQueue reports whether a message may wait for the subscription of an offline client.
func (b *Broker) mayQueue(topic string, published, subscribed packets.QoS) bool {
	return b.cfg.Compatibility.outgoing(subscribed, published) > 0 || b.queuesQoS0(topic)
}

// queuesForAbsent reports whether the routed message matches a subscription of QoS 1 or 2 in
// Sessions.absent, for whose ClientID counts returns true.
func (batch *Batch) queuesForAbsent(counts func(clientID string) bool) (queues bool) {
	sessions, m := &batch.b.sessions, batch.routed.forRights()
	sessions.absent.Match(m.Topic, func(p chunks.Pair) bool {
		queues = p.Value[0] > 0 && counts(p.Member) && sessions.isGranted(p, m)
		return !queues
	})
	return queues
}

// isGranted is Session.isGranted for a subscription in Sessions.absent. It wakes nobody.
func (r *Sessions) isGranted(p chunks.Pair, m access.GrantedMessage) (granted bool) {
	r.mu.RLock()
	s, refs := r.live[p.Member], r.references[p.Member]
	granted = refs == nil || refs.restrictions.Of(p.Filter).Allows(m.Topic)
	r.mu.RUnlock()
	if s != nil {
		s.Visit(func() { granted = s.restrictions.Of(p.Filter).Allows(m.Topic) })
	}
	return granted
}

// sleepsUnrestricted reports whether a session hibernates, and may read all that it has subscribed
// to.
func (r *Sessions) sleepsUnrestricted(id string) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	refs := r.references[id]
	return r.live[id] == nil && (refs == nil || refs.restrictions == nil)
}

// loss is a message that the matching sessions in Sessions.absent do not get, as far as they lie
// before its number in the fan-out log.
type loss struct {
	number uint64
	why    limits.Cause
	event  metrics.DroppedEvent
}

// lose has countLosses report a broadcast that has left the list.
func (b *Broker) lose(bc *fanout.Broadcast, reason metrics.DropReason, why limits.Cause) {
	b.broadcasts.lost.Add(loss{bc.Number, why, metrics.DroppedEvent{
		TopicName: strings.Clone(bc.Msg.TopicName), QoS: bc.Msg.QoS, Reason: reason,
	}})
}

// loseRouted is lose for a message that does not enter the list.
func (b *Broker) loseRouted(r *Routed, reason metrics.DropReason, why limits.Cause) {
	key := fanout.Key{Number: b.broadcasts.last.Load() + 1}
	b.lose(&fanout.Broadcast{Key: key, Msg: r.Message()}, reason, why)
}

// namedLosses is how many drops of one round are reported with their ClientIDs. The others are only
// counted, because each session would otherwise get a history.
const namedLosses = 1 << 14

// maxLossPause limits the memory of the losses during a flood of QoS 0. Otherwise each longer pause
// would collect more of them, which take longer to count.
const maxLossPause = time.Second

// countLosses counts a drop for each session and loss, until the broker stops. It visits the
// members of a filter once for all the losses that have collected during its pause.
func (b *Broker) countLosses() {
	for b.broadcasts.lost.Wait(b.life) {
		began := time.Now()
		losses := b.broadcasts.lost.Take()
		slices.SortStableFunc(losses, func(x, y loss) int {
			return cmp.Compare(x.number, y.number)
		})
		byAudience := make(map[string][]*loss)
		for i := range losses {
			filters := b.sessions.absent.MatchingFilters(losses[i].event.TopicName)
			slices.Sort(filters)
			for last := range filters {
				audience := strings.Join(filters[:last+1], "\x00")
				byAudience[audience] = append(byAudience[audience], &losses[i])
			}
		}
		named := 0
		for _, audience := range slices.Sorted(maps.Keys(byAudience)) {
			members := b.onlyInLast(strings.Split(audience, "\x00"))
			named += b.countLossesOf(members, byAudience[audience], namedLosses-named)
		}
		syncx.Sleep(b.life, min(10*time.Since(began), maxLossPause))
	}
}

// onlyInLast returns the ClientIDs in Sessions.absent that have the last of some filters, and would
// not get a message through an earlier one.
func (b *Broker) onlyInLast(filters []string) iter.Seq[string] {
	earlier, last := filters[:len(filters)-1], filters[len(filters)-1]
	return func(yield func(string) bool) {
		for p := range b.sessions.absent.Members(last) {
			has := func(filter string) bool { return b.sessions.absent.Has(filter, p.Member) }
			if (b.cfg.PerSubscription || !slices.ContainsFunc(earlier, has)) && !yield(p.Member) {
				return
			}
		}
	}
}

// countLossesOf is countLosses for some sessions. It names clients in about mostNamed drops, and
// returns in how many.
func (b *Broker) countLossesOf(ids iter.Seq[string], losses []*loss, mostNamed int) (named int) {
	unnamed := make([]uint64, len(losses)+1) // the sessions, by the first message that they lose
	for id := range ids {
		position := b.sessions.positionOf(id).lastBroadcast
		first := sort.Search(len(losses), func(i int) bool { return losses[i].number > position })
		if named >= mostNamed {
			unnamed[first]++
			continue
		}
		for _, l := range losses[first:] {
			e := l.event
			e.ClientID = strings.Clone(id)
			b.drops.DropFor(l.why, e.QoS > 0, e)
			named++
		}
	}
	sessions := uint64(0)
	for i, l := range losses {
		sessions += unnamed[i]
		b.drops.Count(l.event.Reason, sessions)
	}
	return named
}
