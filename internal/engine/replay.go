package engine

import (
	"slices"
	"weak"

	core "github.com/shoalmq/shoal/internal/session"
)

// Retained messages for a new subscription [MQTT-3.3.1-9..11] are sent at the speed of the
// client, for one subscription after another. Only those of the present subscription are looked
// up, and only a few of them are in the session's queue at a time. The connection's goroutine
// sends as many as there is room for. A second goroutine sends the rest, and ends when all are
// sent, or when the session ends or moves.
//
// If the client disconnects before, and its session is persistent, the remaining messages are put
// into the session's queue. Those that exceed its limits are dropped and counted.
//
// For a subscription of the program without a Name, Next returns the retained messages before all
// others. They do not count towards its Buffer.
//
// A retained message that is replaced before it is sent is not sent, because the client gets the
// new one as an ordinary message. Retained messages are numbered, and the number at the time of
// the SUBSCRIBE shows which ones are older than the subscription.

// replay has the retained messages for one subscription.
type replay struct {
	sub    *subscription
	either *eitherWay // of sub
	// upTo is the number of the last retained message when the subscription became known.
	upTo  uint64
	begun bool
	// found are the messages that are not sent yet. Those that are replaced do not stay in memory
	// for a slow client.
	found []weak.Pointer[core.Message]
	sys   []*core.Message // those of found for $SYS topics, which nobody else has
	// allowed: the rights for the first message have been checked.
	allowed bool
	// unsure: the client has got an ordinary message for the topic of the first one, and this node
	// does not know yet which of them replaces the other.
	unsure bool
}

// replays are the replays of a session. The first one is in progress.
type replays struct {
	list []*replay
	wake chan struct{} // there may be room again, or the connection has ended
	// last is the number of the last entry that was put into the queue. count and bytes say how
	// many entries were put there since the client had got all earlier ones.
	last         uint64
	count, bytes int
}

// At most one message, or this much, is in a session's queue in addition to its limits.
const (
	replayAhead      = 32
	replayAheadBytes = 256 << 10
)

// sendRetained sends the matching retained messages to a new subscription [MQTT-3.3.1-9..11],
// unless it is shared. Messages for which there is no room now are sent later.
func (b *Broker) sendRetained(sc *scratch, sub *subscription, isNew bool) {
	if !sub.getsRetained(isNew) {
		return
	}
	rp := &replay{sub: sub, either: sub.either.Load()}
	if rp.either == nil { // the connection was replaced when it sent the SUBSCRIBE
		rp.either = new(eitherWay)
	}
	rp.either.begin(sc.nano)
	rp.upTo = b.retained.lastNumber()
	if sub.local != nil {
		b.collect(sc, rp)
		sub.local.replays = append(sub.local.replays, rp)
		return
	}
	s := sub.s
	s.mu.Lock()
	if s.replays != nil {
		s.addReplay(rp)
		s.mu.Unlock()
		return
	}
	s.replays = &replays{wake: make(chan struct{}, 1)}
	s.addReplay(rp)
	s.mu.Unlock()
	if !b.replay(sc, s, rp) {
		b.wg.Go(s.replayRest)
		return
	}
	if s.endReplay(rp) != nil { // the client's next connection has subscribed meanwhile
		b.wg.Go(s.replayRest)
	}
}

// addReplay adds a replay at the end. If there are very many, it removes those of subscriptions
// that have ended, or that were replaced by others with replays. The caller holds s.mu.
func (s *session) addReplay(rp *replay) {
	r := s.replays
	if len(r.list) > 2*len(s.subs)+replayAhead {
		stand := r.list[:1]
		for _, other := range r.list[1:] {
			if now := s.subs[other.sub.filter]; now != nil && now.either.Load() == other.either {
				stand = append(stand, other)
			}
		}
		clear(r.list[len(stand):])
		r.list = stand
	}
	r.list = append(r.list, rp)
}

// endReplay removes the present replay and returns the next one, nil if there is none.
func (s *session) endReplay(rp *replay) *replay {
	s.mu.Lock()
	defer s.mu.Unlock()
	rp.either.end(rp.sub)
	r := s.replays
	if len(r.list) > 0 && r.list[0] == rp {
		r.list[0] = nil
		r.list = r.list[1:]
	}
	if len(r.list) > 0 && s.phase.lives() {
		return r.list[0]
	}
	s.replays = nil
	s.stirExchanges()
	return nil
}

// replayRest sends the remaining messages, on its own goroutine.
func (s *session) replayRest() {
	s.mu.Lock()
	rp, wake := s.replays.list[0], s.replays.wake
	s.mu.Unlock()
	for rp != nil {
		sc := s.b.scratch()
		through := s.b.replay(sc, s, rp)
		sc.release()
		if through {
			rp = s.endReplay(rp)
			continue
		}
		if rp.unsure {
			if s.b.cluster.rounds.await(s.b.life) != nil {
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

// stirReplays makes replayRest check again whether there is room. The caller holds s.mu.
func (s *session) stirReplays() {
	if s.replays == nil {
		return
	}
	notify(s.replays.wake)
}

// replay sends as many messages as there is room for. It returns false if some remain.
func (b *Broker) replay(sc *scratch, s *session, rp *replay) (through bool) {
	if !rp.begun {
		b.collect(sc, rp)
	}
	for ; len(rp.found) > 0; rp.next() {
		m := rp.found[0].Value()
		if m == nil || !b.mayReplay(sc, rp, m) {
			continue
		}
		rp.allowed = true
		went := s.replayOne(sc, rp, m)
		rp.unsure = went == replayUnsure
		switch went {
		case replayWaits, replayUnsure:
			return false
		case replayOver:
			return true
		case replayGoesOn:
		}
	}
	return true
}

// collect looks up the messages to send.
func (b *Broker) collect(sc *scratch, rp *replay) {
	rp.begun = true
	b.retained.match(rp.sub.match, func(_ string, m *core.Message) bool {
		if m.Retained <= rp.upTo {
			rp.found = append(rp.found, weak.Make(m))
		}
		return true
	})
	rp.sys = b.sys.messages(rp.sub.match, sc.now)
	for _, m := range rp.sys {
		rp.found = append(rp.found, weak.Make(m))
	}
}

func (rp *replay) next() { rp.found, rp.allowed = rp.found[1:], false }

// mayReplay reports whether m, the first message, is still retained, and its publisher still has
// the right to it. The latter may call the Authorizer, so the caller must hold no lock.
func (b *Broker) mayReplay(sc *scratch, rp *replay, m *core.Message) bool {
	sub := rp.sub
	switch {
	case !b.retained.has(m), m.Expired(sc.nano), sub.noLocal && m.Publisher == sub.owner() &&
		m.Publisher != "":
		return false
	}
	return rp.allowed || b.mayStillBeRetained(sc, m)
}

// What replayOne returns.
type replayed int

const (
	replayGoesOn replayed = iota
	replaySent
	replayWaits  // there is no room
	replayUnsure // see replay.unsure
	replayOver   // the subscription or the session has ended
)

// replayOne sends m, the first message, unless the client has got it as an ordinary message
// meanwhile.
func (s *session) replayOne(sc *scratch, rp *replay, m *core.Message) replayed {
	sub := rp.sub
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.phase.lives() || s.subs[sub.filter] == nil {
		return replayOver
	}
	w := rp.either
	w.mu.Lock()
	defer w.mu.Unlock()
	switch cl := s.b.cluster; {
	case w.wasRouted(m):
		return replayGoesOn
	case cl != nil && w.awaits(m.TopicName, cl.rounds):
		return replayUnsure
	case !s.b.retained.has(m): // the message that replaces it may have come since mayReplay
		return replayGoesOn
	}
	e := core.Entry{
		Msg: m, QoS: s.b.cfg.Compatibility.outgoing(sub.qos, m.QoS), Retain: true, SubIDs: sub.ids,
	}
	went := s.sendReplay(sc, &e)
	if went != replaySent {
		return went
	}
	w.wasRetained(m, sc.nano)
	s.gotRetained(&e, sub)
	return replayGoesOn
}

// sendReplay sends a retained message, or puts it into the queue of a client that is not connected.
// The caller holds s.mu.
func (s *session) sendReplay(sc *scratch, e *core.Entry) replayed {
	c := s.conn
	if c == nil {
		if e.QoS > 0 && s.expiry > 0 && s.core.Push(*e) { // otherwise Push reports it as dropped
			return replaySent
		}
		return replayGoesOn
	}
	switch {
	case !c.hasRights(sc.nano):
		c.checkLater()
		return replayWaits
	case e.QoS > 0:
		if !s.replayHasRoom(e.Msg.Cost()) {
			return replayWaits
		}
		s.replays.last = s.core.PushRetained(*e)
		s.send(c, sc.nano)
	case !c.sendsAtOnce(sc.nano):
		if len(c.clearance.aside) >= replayAhead || !c.setAside(*e, sc.nano) {
			return replayWaits
		}
	default:
		if went := s.replayQoS0(sc, c, e); went != replaySent {
			return went
		}
	}
	s.b.metrics.delivered.Add(1)
	sc.soil(c)
	return replaySent
}

// replayQoS0 sends a message of QoS 0 if there is room. The caller holds s.mu.
func (s *session) replayQoS0(sc *scratch, c *conn, e *core.Entry) replayed {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.broken != nil:
		return replayWaits // until the connection has ended
	case c.out.Len() >= s.limits.OutboxBytes || (c.own != nil && !s.core.TakerHasRoom(e)):
		c.stalled = true
		return replayWaits
	case !s.core.SendQoS0(&c.out, e, sc.nano):
		s.b.Drop(DroppedEvent{
			ClientID: s.clientID, TopicName: e.Msg.TopicName, Reason: DropTooLarge,
		})
		return replayGoesOn
	}
	return replaySent
}

// replayHasRoom reports whether an entry of this cost may be put into the queue now, and counts
// it. The caller holds s.mu.
func (s *session) replayHasRoom(cost int) bool {
	r := s.replays
	if r.count > 0 {
		if first := s.core.Unsent(); first == 0 || first > r.last {
			r.count, r.bytes = 0, 0
		}
	}
	if r.count > 0 && (r.count >= replayAhead || r.bytes+cost > replayAheadBytes) {
		return false
	}
	r.count++
	r.bytes += cost
	return true
}

// beginReplays removes the messages that would be returned twice because they match several
// filters.
func (l *Subscription) beginReplays() {
	topics := make(map[string]struct{})
	for _, rp := range l.replays {
		rp.found = slices.DeleteFunc(rp.found, func(p weak.Pointer[core.Message]) bool {
			m := p.Value()
			if m == nil {
				return true
			}
			_, twice := topics[m.TopicName]
			topics[m.TopicName] = struct{}{}
			return twice
		})
	}
	if len(l.replays) == 0 {
		l.either.end(l.subs[0])
	}
}

// nextRetained returns the next retained message for Next, if there is one. The caller holds no
// lock.
func (l *Subscription) nextRetained() (m Message, ok bool) {
	if len(l.replays) == 0 {
		return m, false
	}
	sc := l.b.scratch()
	defer sc.release()
	for ; len(l.replays) > 0; l.replays = l.replays[1:] {
		for rp := l.replays[0]; len(rp.found) > 0; {
			found := rp.found[0].Value()
			may := found != nil && l.b.mayReplay(sc, rp, found)
			rp.next()
			if !may || !l.either.takesRetained(found, sc.nano) {
				continue
			}
			m = publicMessage(found, sc.nano)
			m.QoS, m.Retain = l.b.cfg.Compatibility.outgoing(rp.sub.qos, found.QoS), true
			m.Properties.SubscriptionIdentifiers = rp.sub.ids
			l.b.metrics.delivered.Add(1)
			return m, true
		}
	}
	l.replays = nil
	l.either.end(l.subs[0])
	return m, false
}
