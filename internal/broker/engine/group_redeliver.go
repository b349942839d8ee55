package engine

import (
	"context"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/sweeps"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// A message that was given to a member of a shared group belongs to the group until a member has
// acknowledged it (guarantee 7). If the member disconnects, or its session ends, the message is
// redelivered: another member gets it first, and only when that one has accepted it does the first
// session drop it. So a crash in between loses nothing, but both members may get a QoS 1 message.
// For QoS 2, see place_lock.go.

// redeliverGroups redelivers the messages of shared groups that a disconnected client has not
// acknowledged, to members that are online. A message that nobody else can take stays in the
// session. A message waits until the other nodes know that the group has had it.
func (s *Session) redeliverGroups() {
	if !s.redeliverReplicated() {
		return
	}
	s.b.whenReplicated(s.clientID, func() {
		// The next wait may end at once, too.
		if s.redeliverReplicated() && s.b.cluster.Sleep(RelayInterval) {
			s.redeliverGroups()
		}
	})
}

// redeliverReplicated is redeliverGroups without waiting. It reports whether messages have to wait.
func (s *Session) redeliverReplicated() (waits bool) {
	s.lock()
	// The session may have left a group since it got messages from it.
	if s.queue.Len() == 0 || s.phase != PhaseOwned || s.conn != nil || !s.mayRedeliver() {
		s.unlock()
		return false
	}
	if s.place.holdsUpMove() {
		s.unlock()
		return true
	}
	if s.hasPagedForOthers() {
		s.queue.startSweep(&sweeps.Sweep{
			Kind: sweeps.ForGroups, Done: s.redeliverTail,
			Tail: fsm.Range{From: s.queue.Paged().Through + 1, Through: s.queue.Last()},
			Wanted: func() bool {
				return s.phase == PhaseOwned && s.conn == nil && s.mayRedeliver() &&
					s.hasPagedForOthers()
			},
			Decide: sweeps.If(func(e *core.Entry) bool { // all nodes know the paged entries
				return e.Share != "" && e.IsRedeliverable() && s.b.othersOnline(e.Share)
			}, sweeps.Redeliver),
		})
	}
	reserved, waits := s.reserveForOthers()
	s.unlock()
	s.redeliver(reserved, s.b.watchEviction())
	return waits
}

// redeliverTail redelivers the entries in memory when the sweep has ended. It reserves them at
// once, since they could otherwise leave memory. The caller holds s.mu.
func (s *Session) redeliverTail(err error) {
	if err != nil || !s.mayRedeliver() {
		return
	}
	// redeliverGroups is already waiting for those that the other nodes do not know.
	if reserved, _ := s.reserveForOthers(); len(reserved) > 0 {
		evicted := s.b.watchEviction()
		s.b.wg.Go(func() { s.redeliver(reserved, evicted) })
	}
}

// hasPagedForOthers reports whether a member that is online could get messages that are not in
// memory. The caller holds s.mu.
func (s *Session) hasPagedForOthers() bool {
	if paged := s.queue.Paged(); paged != nil {
		for group := range paged.Groups {
			if s.b.othersOnline(group) {
				return true
			}
		}
	}
	return false
}

// reserveForOthers reserves the entries of a disconnected client that other members can get now.
// The caller holds s.mu.
func (s *Session) reserveForOthers() (reserved []core.Entry, waits bool) {
	if s.phase != PhaseOwned || s.conn != nil {
		return nil, false
	}
	w := s.queue.sweepSet().Running(sweeps.ForGroups)
	reserved = s.queue.Reserve(func(e *core.Entry) bool {
		if e.Share == "" || !e.IsRedeliverable() || !s.b.othersOnline(e.Share) {
			return false
		}
		if s.b.isKnownOnlyLocally(e) {
			waits = true
			return false
		}
		return w == nil || !w.Tail.Has(e.Seq)
	})
	return reserved, waits
}

// redeliver gives reserved entries to other members of their groups. evicted is the result of
// watchEviction from before they were reserved.
func (s *Session) redeliver(reserved []core.Entry, evicted func() bool) {
	locked := mayBeLocked(reserved)
	if len(locked) == 0 || s.place == nil {
		s.redeliverUnlocked(reserved, evicted)
		return
	}
	// The QoS 2 messages stay in their order, and the others do not wait for them.
	var now, later []core.Entry
	for _, e := range reserved {
		if e.QoS == 2 {
			later = append(later, e)
		} else {
			now = append(now, e)
		}
	}
	s.place.releaseLocks(locked, evicted, func() { s.redeliverUnlocked(later, evicted) })
	s.redeliverUnlocked(now, evicted)
}

// redeliverUnlocked is redeliver for entries that hold no delivery lock.
func (s *Session) redeliverUnlocked(reserved []core.Entry, evicted func() bool) {
	finish := func(e *core.Entry, chosen bool, code packets.ReasonCode) {
		s.finishRedelivery(e, chosen, code, evicted)
	}
	if len(reserved) > 0 {
		s.b.redeliver(reserved, s.HasEnded(), finish)
	}
}

// finishRedelivery completes the redelivery of one entry: the session drops the entry if another
// member has it, and otherwise keeps it. If the session has ended meanwhile, the entry is
// redelivered again after a failure, and dropped if there is no other member.
func (s *Session) finishRedelivery(e *core.Entry, chosen bool, code packets.ReasonCode,
	evicted func() bool,
) {
	s.lock()
	switch {
	case chosen && !code.IsError(), s.b.cluster.isSurplus(e):
		s.queue.CommitReserved(e.Seq)
	case s.phase.Lives() && s.isForOtherMembers(e):
		s.dropReserved(e, metrics.DropNotAuthorized, limits.Cause{Limit: limits.CauseAccessRules})
	case s.phase.Lives():
		s.queue.RollBack(e.Seq)
		s.mark(dueSend)
	case s.phase == PhaseEnded && s.b.cluster != nil && s.b.cluster.IsLeaving():
		s.unlock()
		return // the successor redelivers the entry, and must find it
	case code.IsError() && s.phase == PhaseEnded && !evicted():
		s.unlock()
		s.retryRedelivery(e, evicted)
		return
	case s.phase == PhaseEnded:
		s.dropReserved(e, metrics.DropSessionEnded, limits.Cause{})
	default: // another node has the session, with this entry
		s.queue.CommitReserved(e.Seq)
	}
	s.unlock()
}

// redeliver routes each entry to its shared group again, and then calls done, perhaps later and on
// another goroutine. chosen reports whether a member was chosen, and code is the result.
func (b *Broker) redeliver(list []core.Entry, fromEnded bool,
	done func(e *core.Entry, chosen bool, code packets.ReasonCode),
) {
	batch := b.NewBatch()
	defer batch.Release()
	if w := b.localWriter; w != nil { // see localStore.AwaitTaker
		w.JoinAtomic()
		defer w.EndAtomic()
	}
	for i := range list {
		e := &list[i]
		b.redeliveries.Add()
		then := func(chosen bool, code packets.ReasonCode) {
			done(e, chosen, code)
			b.redeliveries.Done()
		}
		b.RedeliverOne(batch, e, b.originToSend(e), fromEnded, then)
	}
}

// RedeliverOne routes an entry to its shared group again. It calls then once, which gets whether a
// member was chosen, and the result. origin is sent with the message, and may be nil. fromEnded
// says that the entry's session has ended.
func (b *Broker) RedeliverOne(batch *Batch, e *core.Entry, origin *core.Origin, fromEnded bool,
	then func(chosen bool, code packets.ReasonCode),
) {
	if b.cluster.isSurplus(e) {
		then(true, packets.Success)
		return
	}
	b.prepareRedelivery(batch, e, origin)
	r := &batch.routed
	r.fromEnded = fromEnded
	chosen := false
	if b.cluster != nil {
		chosen = b.cluster.node.RouteGroup(batch, e.Share)
	} else if g := b.groups.Get(e.Share); g != nil {
		chosen = b.DeliverShared(batch, g) || batch.RefuseIfNoRoom()
		r.groupsOnly = true // for AwaitStored
	}
	b.AwaitStored(r)
	a := r.wait
	if a == nil {
		then(chosen, packets.Success)
		return
	}
	a.Then(func(code packets.ReasonCode) { then(chosen, code) })
}

// prepareRedelivery makes an entry the routed message of the batch. For origin, see RedeliverOne.
func (b *Broker) prepareRedelivery(batch *Batch, e *core.Entry, origin *core.Origin) {
	r := &batch.routed
	p := publishOfShared(e.Msg)
	r.beginAgain(&p, e.Msg, batch.nano)
	r.origin = origin
	if origin == nil {
		// All nodes know that the group has had the message, or its exchange is over. Where the
		// message waits or is relayed, nobody must record the exchange again.
		r.msg = e.Msg.WithoutOrigin()
	}
	// The client may have reconnected to another node, and get the message again. A member with QoS
	// 2 does not record whether one with QoS 1 was sent the message before. A failed node may have
	// given the message to another member although this one was not connected.
	r.possiblyDelivered = e.PossiblyDelivered || e.Redelivered || e.State == core.Sent || e.QoS == 2
}

// isKnownOnlyLocally reports whether the publisher may send a message again, and only this node
// knows that the group has already had it. If the message were redelivered and this node failed,
// the group would get it twice.
func (b *Broker) isKnownOnlyLocally(e *core.Entry) bool {
	return b.cluster != nil && e.Fresh && e.Msg.Origin != nil &&
		b.cluster.State().Delivered.HasLocally(e.Msg.Publisher, e.Msg.Origin,
			dedup.GroupOf(e.Share))
}

// originToSend returns the origin with which an entry of a session is redelivered. It is nil unless
// the session has ended before all nodes knew of the message. They then learn of it from the next
// member.
func (b *Broker) originToSend(e *core.Entry) *core.Origin {
	if b.isKnownOnlyLocally(e) {
		return e.Msg.Origin
	}
	return nil
}

// mayRedeliver reports whether this node may redeliver messages of the session: it must be the
// session's owner node. After the cluster has evicted this node, the successor does it.
func (s *Session) mayRedeliver() bool { return s.b.owns(s.clientID) }

// othersOnline reports whether any node has a member of the group that is online. Another node does
// not count while it reports that its members are full, because it would send each message back.
func (b *Broker) othersOnline(name string) bool {
	if b.groups.Get(name).Count().Online > 0 {
		return true
	}
	if b.cluster == nil {
		return false
	}
	except := append(b.system.full.Elsewhere().FullNodes(name), b.cluster.Name())
	return b.cluster.State().FirstOnline(name, except...) != nil
}

// A session that ends redelivers its messages of shared groups; see the top of this file. It stays
// in the store until other members have them.

// RedeliverTimeout is how long the end of a session blocks its caller. The end then continues on
// another goroutine.
const RedeliverTimeout = 5 * time.Second

// redeliverRemaining redelivers left, the remaining group messages of an ended session. It calls
// then when other members have them, and those that the session had reserved before. Until then,
// the client gets no new session; see AwaitCleared. redeliverRemaining itself returns within
// RedeliverTimeout. evicted is the result of watchEviction from before the session ended.
func (s *Session) redeliverRemaining(left []core.Entry, evicted func() bool, then func()) {
	give := func() { s.redeliver(left, evicted) }
	if slices.ContainsFunc(left, func(e core.Entry) bool { return s.b.isKnownOnlyLocally(&e) }) {
		s.b.whenReplicated(s.clientID, give)
	} else {
		give()
	}
	life := s.b.redeliveryLife()
	if s.awaitRedelivered(life, evicted) {
		then()
		return
	}
	s.b.spawn(func() {
		s.b.stillEnding.Store(s, struct{}{})
		for !s.awaitRedelivered(life, evicted) {
		}
		s.b.stillEnding.Delete(s)
		then()
	})
}

// spawn runs fn on a goroutine for which the end of the node or of the broker waits.
func (b *Broker) spawn(fn func()) {
	if b.cluster != nil {
		b.cluster.Spawn(fn)
	} else {
		b.wg.Go(fn)
	}
}

// redeliveryLife returns a context that ends when no more messages are redelivered.
func (b *Broker) redeliveryLife() context.Context {
	if b.cluster != nil {
		return b.cluster.Context()
	}
	return b.life
}

// awaitRedelivered waits up to RedeliverTimeout, and reports whether there is nothing more to wait
// for.
func (s *Session) awaitRedelivered(life context.Context, evicted func() bool) bool {
	ctx, cancel := context.WithTimeout(life, RedeliverTimeout)
	defer cancel()
	if s.AwaitQuiescent(ctx) == nil || life.Err() != nil || evicted() {
		return true
	}
	s.lock()
	reserved := s.queue.Reserved()
	isSwept := s.queue.sweepSet().IsBusy()
	s.unlock()
	if isSwept {
		return false
	}
	if s.b.cluster == nil {
		// The journal of a single broker stores the other members' messages before it deletes the
		// session, so a store that fails need not keep the client out.
		return reserved == 0 || s.b.journal.refuses()
	}
	// The unanswered messages of the client itself do not delay its next session any longer.
	return reserved == 0 && s.place.clientHasReturned()
}

// isEnding reports whether the session has ended, and this node still has to keep it in the store.
// The caller holds s.mu.
func (s *Session) isEnding() bool {
	return s.phase == PhaseEnded && s.durable && !s.place.IsOutdated()
}

// retryRedelivery repeats the redelivery of an entry of an ended session, after a pause. If the
// broker stops meanwhile, the store keeps the session with the entry.
func (s *Session) retryRedelivery(e *core.Entry, evicted func() bool) {
	life := s.b.redeliveryLife()
	if life.Err() != nil {
		return
	}
	s.b.spawn(func() {
		if syncx.Sleep(life, kv.RetryInterval) {
			s.redeliverUnlocked([]core.Entry{*e}, evicted)
		}
	})
}

// reserveRemaining reserves those entries of an ending session that other members of shared groups
// may get, and reports the others as dropped. QoS 2 messages that may have been sent to the client
// must not go to another member [MQTT-4.8.2-5]. The caller holds s.mu.
func (s *Session) reserveRemaining() []core.Entry {
	redeliverable := func(e *core.Entry) bool { return e.Share != "" && e.IsRedeliverable() }
	s.queue.Entries(func(e *core.Entry) {
		if !redeliverable(e) {
			s.dropped(e.Msg.TopicName, e.QoS, metrics.DropSessionEnded)
		}
	})
	if !s.mayRedeliver() {
		return nil
	}
	return s.queue.Reserve(redeliverable)
}

// RelayInterval is the time between two attempts to find a member for the message of a group.
const RelayInterval = 50 * time.Millisecond
