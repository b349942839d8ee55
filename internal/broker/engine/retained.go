package engine

import (
	"context"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Retained messages for a new subscription [MQTT-3.3.1-9..11] are sent at the speed of the client,
// for one subscription after another. Only those of the present subscription are looked up, and
// only a few of them are in the session's queue at a time. The connection's goroutine sends as many
// as there is space for. A second goroutine sends the rest, and ends when all are sent, or when the
// session ends or moves.
//
// Messages that arrive for the session after the SUBACK wait until then; see retain.Replays.
//
// If the client disconnects before, and its session is persistent, the remaining messages are put
// into the session's queue. Those that exceed its limits are dropped and counted. For a crash, see
// retained_resume.go.
//
// For a subscription of the application without a Name, Next returns the retained messages before
// all others. They do not count towards its Buffer.
//
// A retained message that is replaced before it is sent is not sent, because the client gets the
// new one as an ordinary message. Retained messages are numbered, and the number at the time of
// the SUBSCRIBE shows which ones are older than the subscription.

// replay has the retained messages for one subscription.
type replay struct {
	sub   *Subscription
	dedup *retain.Dedup // of sub
	// lastNumber is the number of the last retained message when the subscription became known.
	lastNumber uint64
	// found has the messages that are not sent yet. It is nil until the replay starts.
	found *retain.Cursor
	// allowed is the number of the last message whose publisher was found to be authorized.
	allowed uint64
	// unsure: the client has got an ordinary message for the topic of the first one, and this node
	// does not know yet which of them replaces the other.
	unsure bool
}

// replayLine has the replays of a session, and the messages that wait for them.
type replayLine = retain.Replays[*replay]

// retainedSoFar returns the number of the last retained message that new subscriptions get, some of
// which may be nil. A message with RETAIN comes from another node in the replicated log, and the
// earlier ones of its topic over a link that may be slower. So if a recent one matches,
// retainedSoFar waits for the links: no older message must follow it (guarantee 8).
func (b *Broker) retainedSoFar(ctx context.Context, subs []*Subscription) (lastNumber uint64) {
	lastNumber = b.retainedStore.LastNumber()
	since := b.Nano() - int64(dedup.RerouteTimeout)
	if b.cluster == nil || int64(lastNumber) < since {
		return lastNumber
	}
	recent := false
	for _, sub := range subs {
		if sub != nil && sub.getsRetained(true) && !recent {
			recent = b.retainedStore.Any(sub.match(), func(number uint64, id core.ID) bool {
				return id.Origin != b.origin && int64(number) >= since
			})
		}
	}
	if recent {
		ctx, cancel := context.WithTimeout(ctx, membership.LeaseWait)
		defer cancel()
		_ = b.cluster.node.FlushPeers(ctx) // a link that is down must not refuse the subscription
	}
	return lastNumber
}

// newReplay returns the replay of the messages up to lastNumber for a new subscription, or nil if
// it gets no retained messages [MQTT-3.3.1-9..11].
func newReplay(sub *Subscription, isNew bool, lastNumber uint64, now int64) *replay {
	if sub == nil || !sub.getsRetained(isNew) {
		return nil
	}
	rp := &replay{sub: sub, dedup: sub.retainedDedup.Load(), lastNumber: lastNumber}
	if rp.dedup == nil { // the connection was replaced when it sent the SUBSCRIBE
		rp.dedup = new(retain.Dedup)
	}
	rp.dedup.Begin(now)
	return rp
}

// sendRetained sends the retained messages up to lastNumber to the new subscriptions of one
// SUBSCRIBE. Messages for which there is no space now are sent later. subAck is called with s.mu
// held, so that no other message comes between the SUBACK and them.
func (s *Session) sendRetained(batch *Batch, subs []*Subscription, isNew []bool, lastNumber uint64,
	subAck func(),
) {
	var first *replay // nil if another goroutine sends them
	s.lock()
	subAck()
	for i, sub := range subs {
		rp := newReplay(sub, isNew[i], lastNumber, batch.nano)
		if rp == nil {
			continue
		}
		if s.replays == nil {
			first = rp
		}
		s.replays.Prune(s.subs.Len(), s.isLastReplay)
		s.replays = s.replays.Add(rp)
	}
	s.unlock()
	// The client's next connection may add replays forever, so this goroutine has a limit.
	for n := len(subs); first != nil && n > 0 && s.b.replay(batch, s, first); n-- {
		first = s.endReplay(batch, first)
	}
	if first != nil {
		s.b.wg.Go(s.replayRest)
	}
}

// isLastReplay reports whether the subscription of a replay has neither ended, nor been replaced by
// one with another replay. The caller holds s.mu.
func (s *Session) isLastReplay(rp *replay) bool {
	sub := s.subs.Get(rp.sub.filter)
	return sub != nil && sub.retainedDedup.Load() == rp.dedup
}

// endReplay removes the present replay and returns the next one, nil if there is none.
func (s *Session) endReplay(batch *Batch, rp *replay) *replay {
	s.lock()
	defer s.unlock()
	rp.dedup.End(&rp.sub.retainedDedup)
	if s.replays.FirstHolds() && s.phase.Lives() {
		s.releaseHeld(1, batch.nano)
		s.sendQueuedSoon(batch)
	}
	if s.replays.EndFirst() && s.phase.Lives() {
		return s.replays.First()
	}
	s.replays = nil
	return nil
}

// replayRest sends the remaining messages, on its own goroutine.
func (s *Session) replayRest() {
	s.lock()
	rp, wake := s.replays.First(), s.replays.Woken()
	s.unlock()
	for rp != nil {
		batch := s.b.NewBatch()
		done := true
		// Short replays share a write. The batch has the time, so it must not last for long.
		for done && rp != nil && time.Since(batch.now) < time.Millisecond {
			done = s.b.replay(batch, s, rp)
			if done {
				rp = s.endReplay(batch, rp)
			}
		}
		batch.Release()
		if done {
			continue
		}
		if rp.unsure {
			if s.b.cluster.rounds.Await(s.b.life) != nil {
				return
			}
			continue
		}
		select {
		case <-wake:
		case <-s.b.life.Done():
			return
		}
	}
}

// wakeWriters makes replayRest and those who wait for sessionExtras.room check again whether the
// queue has space. It is the step dueWake.
func (s *Session) wakeWriters() {
	s.replays.Wake()
	if s.extras != nil {
		s.extras.room.WakeAll()
	}
}

// replay sends as many messages as there is space for. It returns false if some remain.
func (b *Broker) replay(batch *Batch, s *Session, rp *replay) (done bool) {
	if rp.found == nil {
		b.findRetained(batch, rp)
	}
	for m := rp.found.Peek(); m != nil; m = rp.found.Next() {
		if !b.mayReplay(batch, rp, m) {
			continue
		}
		rp.allowed = m.Retained
		result := s.replayOne(batch, rp, m)
		rp.unsure = result == replayUnsure
		switch result {
		case replayWaits, replayUnsure:
			return false
		case replayEnded:
			return true
		case replayContinue, replaySent:
		}
	}
	rp.unsure = false
	s.lock()
	defer s.unlock()
	if s.isLastReplay(rp) && s.setRetainedPending(rp.sub.filter, false) {
		s.storeSoon() // a crash before that would repeat the messages
	}
	// Until the last one has left the queue, a QoS 0 message would pass it.
	return s.conn == nil || !s.phase.Lives() || s.replays.AllSent(&s.queue.Session)
}

// findRetained looks up the messages to send.
func (b *Broker) findRetained(batch *Batch, rp *replay) {
	filter := rp.sub.match()
	rp.found = b.retainedStore.Cursor(filter, rp.lastNumber, b.sys.Messages(filter, batch.now))
}

// mayReplay reports whether m, the first message, has not expired, and its publisher still has
// the right to it. The latter may call the Authorizer, so the caller must hold no lock.
func (b *Broker) mayReplay(batch *Batch, rp *replay, m *core.Message) bool {
	sub := rp.sub
	if m.Expired(batch.nano) || !sub.ownRetained && sub.excludes(m.Publisher) {
		return false
	}
	return rp.allowed == m.Retained || b.publisherMayRetain(batch, m)
}

// replayResult is the result of replayOne.
type replayResult int

const (
	replayContinue replayResult = iota
	replaySent
	replayWaits  // there is no room
	replayUnsure // see replay.unsure
	replayEnded  // the subscription or the session has ended
)

// replayOne sends m, the first message, unless the client has got it as an ordinary message
// meanwhile.
func (s *Session) replayOne(batch *Batch, rp *replay, m *core.Message) replayResult {
	sub := rp.sub
	s.lock()
	defer s.unlock()
	// If the client has sent the filter again, the ordinary messages go to the later subscription.
	current := s.subs.Get(sub.filter)
	if !s.phase.Lives() || current == nil {
		return replayEnded
	}
	if !s.takesFor(current, access.GrantedMessage{Topic: m.TopicName}) {
		return replayContinue
	}
	cl := s.b.cluster
	unsure := cl != nil && rp.awaitsReplacement(current, m.TopicName, cl.rounds)
	result := replayContinue
	rp.dedup.SendRetained(m, batch.nano, func() bool {
		if unsure {
			result = replayUnsure
		} else {
			result = s.sendIfRetained(batch, rp, m)
		}
		return result == replaySent
	})
	return result
}

// sendIfRetained sends m, unless it has been replaced since it was found. The caller holds s.mu.
func (s *Session) sendIfRetained(batch *Batch, rp *replay, m *core.Message) replayResult {
	sub := rp.sub
	if !rp.found.IsCurrent(m) {
		return replayContinue
	}
	e := core.Entry{
		Msg: m, QoS: s.b.cfg.Compatibility.outgoing(sub.qos, m.QoS), Retain: true,
		SubIDs: sub.ids(),
	}
	if e.QoS == 0 && s.bridge().keepsQoS0(m.TopicName) {
		e.QoS = 1
	}
	result := s.sendReplay(batch, &e)
	if result == replaySent {
		s.place.gotRetained(&e, sub)
	}
	return result
}

// sendReplay sends a retained message, or puts it into the queue of a client that is not connected.
// The caller holds s.mu.
func (s *Session) sendReplay(batch *Batch, e *core.Entry) replayResult {
	c := s.conn
	// Later messages wait for a replay, and could be neither dropped nor replaced meanwhile.
	if c == nil || e.QoS > 0 && s.bridge().isDiscarding() {
		if e.QoS > 0 && s.expiry > 0 && s.queue.Push(*e) { // otherwise Push reports it as dropped
			s.mark(dueSend)
			return replaySent
		}
		return replayContinue
	}
	switch {
	case !c.isAuthorized(batch.nano):
		c.checkLater()
		return replayWaits
	case e.QoS > 0:
		most := retain.ReplayAhead
		if s.b.hasTinyWindow() {
			most = s.b.cfg.PageLen
		}
		if !s.replays.Push(&s.queue.Session, e, most) {
			return replayWaits
		}
		s.send(c, batch.nano)
	case s.b.cfg.Compatibility.QueueQoS0 && s.queue.Unsent() != 0:
		return replayWaits // the queue may have older messages of its topic with QoS 0
	case !c.sendsAtOnce(batch.nano):
		if len(c.check.deferred.All()) >= retain.ReplayAhead || !c.deferQoS0(*e, batch.nano) {
			return replayWaits
		}
	default:
		if result := s.replayQoS0(batch, c, e); result != replaySent {
			return result
		}
	}
	s.b.counters.Delivered.Add(1)
	batch.markDirty(c)
	return replaySent
}

// replayQoS0 sends a QoS 0 message if there is space. The caller holds s.mu.
func (s *Session) replayQoS0(batch *Batch, c *Conn, e *core.Entry) replayResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.broken:
		return replayWaits // until the connection has ended
	case c.mustQueueQoS0() || (c.local != nil && !s.queue.TakerHasRoom(e)):
		c.stalled = true
		return replayWaits
	case !s.queue.SendQoS0(&c.out, e, batch.nano):
		s.dropped(e.Msg.TopicName, 0, metrics.DropTooLarge)
		return replayContinue
	}
	return replaySent
}

// retain stores the message that is being routed. This happens before the message is matched, so
// that a concurrent subscription gets it in at least one of the two ways; see retain.Dedup.
func (b *Broker) retain(batch *Batch) {
	r := &batch.routed
	if b.cluster != nil {
		b.limits.ExpectRetained(r.packet)
		b.cluster.node.Retain(r)
		return
	}
	m := r.Message()
	b.retainedStore.Set(m)
	r.store = b.journal != nil
}

// compareRetained clears the RETAIN flag of a message from a bridge if it is older than the
// retained value of its topic. Subscribers still get the message.
func (b *Broker) compareRetained(p *packets.Publish, publisher string) {
	p.Retain = !b.retainedStore.HasNewer(p, publisher, b.Nano()+b.clock.Correction())
	p.Properties.UserProperties = core.WithoutSentTime(p.Properties.UserProperties)
}

// firstUnacknowledged is for core.LimitToUnseen.
func (s *Session) firstUnacknowledged() int64 {
	s.lock()
	defer s.unlock()
	return s.queue.FirstUnacknowledged(s.b.Nano() + s.b.clock.Correction())
}

// Retained returns the retained messages whose topics match a TopicFilter.
func (b *Broker) Retained(filter string) (list []Message, err error) {
	err = b.EachRetained(filter, func(m *core.Message, now int64) {
		list = append(list, MessageOf(m, now))
	})
	return list, err
}

// EachRetained calls fn for each of these messages.
func (b *Broker) EachRetained(filter string, fn func(m *core.Message, now int64)) error {
	if err := topics.ValidateFilter(filter); err != nil || strings.HasPrefix(filter, "$share/") {
		return &errs.Error{ReasonCode: packets.TopicFilterInvalid, Err: err}
	}
	if err := b.AwaitCurrent(context.Background()); err != nil {
		return err
	}
	now := b.Nano()
	b.retainedStore.Match(filter, func(_ string, m *core.Message) bool {
		if !m.Expired(now) {
			fn(m, now)
		}
		return true
	})
	return nil
}

// A new subscription gets a message with RETAIN either as a retained one or as an ordinary one, but
// not as both; see retain.Dedup.

// getsRetained reports whether retained messages are sent for a new subscription
// [MQTT-3.3.1-9..11]. isNew: the session had none with the same filter.
func (sub *Subscription) getsRetained(isNew bool) bool {
	return !sub.shared && (sub.retainHandling == 0 || sub.retainHandling == 1 && isNew)
}

// acceptLive reports whether the subscription gets a message with RETAIN that is being routed.
// It does not if the message was sent as a retained one.
func (sub *Subscription) acceptLive(r *Routed) bool {
	d := sub.retainedDedup.Load()
	if d == nil {
		return true
	}
	var nextRound func() uint64
	if s := sub.s; s != nil && s.b.cluster != nil {
		nextRound = s.b.cluster.rounds.NextRound
	}
	return d.AcceptRouted(&sub.retainedDedup, r.id, r.packet.TopicName, r.nano, nextRound)
}

// awaitsReplacement reports whether the client has got an ordinary message that may still replace
// the retained message of a topic. If the client has sent the filter again, that message went to
// the subscription of the replay or to the current one.
func (rp *replay) awaitsReplacement(current *Subscription, topic string, rounds *routes.Rounds,
) bool {
	round := rp.dedup.RoundOf(topic)
	if d := current.retainedDedup.Load(); d != nil {
		round = max(round, d.RoundOf(topic))
	}
	return round > rounds.LastRound()
}

// undoAcceptLive is called if the message could not be delivered after acceptLive. The
// subscriber may still get it as a retained message.
func (sub *Subscription) undoAcceptLive(r *Routed) {
	if d := sub.retainedDedup.Load(); d != nil {
		d.ForgetRouted(r.id)
	}
}

// skipRetained is called instead of Session.sendRetained if the SUBSCRIBE has failed.
func (sub *Subscription) skipRetained(isNew bool) {
	if d := sub.retainedDedup.Load(); d != nil && sub.getsRetained(isNew) {
		d.End(&sub.retainedDedup)
	}
}

// skipSentAsRetained is called instead of deliver if the subscriber has had the message as a
// retained one. The acknowledgement waits until that is stored. If the publisher sends the message
// again, the subscriber does not get it.
func (b *Broker) skipSentAsRetained(batch *Batch, sub *Subscription) {
	r := &batch.routed
	qos := b.cfg.Compatibility.outgoing(sub.qos, r.QoS())
	if qos == 0 || sub.s == nil {
		return
	}
	s := sub.s
	e := core.Entry{Msg: r.Message(), QoS: qos}
	s.lock()
	defer s.unlock()
	if s.stores(&e) {
		r.storeFor(s)
	}
	if r.origin != nil {
		s.place.recordFirstDelivery(batch, &e, b.filterOf(sub))
	}
}

// All retained messages of a SUBSCRIBE come before the messages that are published after its
// SUBACK, so those are held meanwhile; see retain.Replays. Messages of shared groups are not held.

// holdLast holds the entry that was just put into the queue. If there are too many, they pass the
// retained messages. The caller holds s.mu, and s.replays is not nil.
func (s *Session) holdLast(now int64) {
	if s.replays.HoldLast(&s.queue.Session) && s.durable {
		s.releaseAllHeld(now)
	}
}

// holdQoS0 holds a QoS 0 message, or returns false if too many wait. The caller holds s.mu, and
// s.replays is not nil.
func (s *Session) holdQoS0(c *Conn, e core.Entry) bool {
	c.mu.Lock()
	room := c.hasRoomForQoS0(c.unsentBytes() + s.replays.HeldQoS0())
	c.mu.Unlock()
	if room {
		s.replays.HoldQoS0(e)
	}
	return room
}

// releaseHeld passes on the messages that have waited for the first n replays. The caller holds
// s.mu.
func (s *Session) releaseHeld(n int, now int64) {
	if w := s.b.journalOf(s.clientID).KVWriter(); w != nil {
		// A crash must not find both the old entry of a message and the new one.
		w.JoinAtomic()
		defer w.EndAtomic()
	}
	s.replays.Release(&s.queue.Session, n, s.place.isRecordedOnlyHere, func(e *core.Entry) {
		switch c := s.conn; {
		case c == nil:
			s.dropOffline(e.Msg.TopicName)
		case c.sendsAtOnce(now):
			s.send(c, now) // what came before, whatever its QoS
			s.sendQoS0(c, e, now)
		case !c.deferQoS0(*e, now):
			s.dropSlow(e.Msg.TopicName)
		}
	})
}

// releaseAllHeld is releaseHeld for all replays.
func (s *Session) releaseAllHeld(now int64) {
	if s.replays != nil && s.phase.Lives() {
		s.releaseHeld(s.replays.Len(), now)
	}
}
