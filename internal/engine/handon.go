package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/dedup"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// A message that was given to a member of a shared group belongs to the group until a member has
// acknowledged it (guarantee 7). If the member disconnects, or its session ends, the message is
// handed on: another member gets it first, and only when that one has accepted it does the first
// session drop it. So a crash in between loses nothing, but both members may get a QoS 1 message.
// For QoS 2, see award.go.

// redispatch hands on the messages of shared groups that a disconnected client has not
// acknowledged, to members that are online. A message that nobody else can take stays in the
// session. A message of which the other nodes do not know yet that the group has had it, waits
// until they do.
func (s *session) redispatch() {
	if !s.handOnAgreed() {
		return
	}
	s.b.whenAgreed(func() {
		// The next wait may end at once, too.
		if s.handOnAgreed() && s.b.cluster.lull(passPause) {
			s.redispatch()
		}
	})
}

// RedeliverGroupMessages gives the messages of shared groups that wait for a disconnected client
// to other members.
func (b *Broker) RedeliverGroupMessages(clientID string) {
	if s := b.sessions.get(clientID); s != nil {
		s.redispatch()
	}
}

// FailedNodes returns the names of the nodes that the cluster has evicted. It needs a cluster.
func (b *Broker) FailedNodes() []string { return b.cluster.state.Lost() }

// handOnAgreed is redispatch without waiting. It reports whether messages have to wait.
func (s *session) handOnAgreed() (waits bool) {
	s.mu.Lock()
	// The session may have left a group since it got messages from it.
	if s.core.Len() == 0 || s.phase != phaseHome || s.conn != nil || !s.handsOn() {
		s.mu.Unlock()
		return false
	}
	lent := s.core.Lend(func(e *core.Entry) bool {
		if e.Share == "" || !shareable(e) || !s.b.othersOnline(e.Share) {
			return false
		}
		if s.b.knownHereAlone(e) {
			waits = true
			return false
		}
		return true
	})
	s.mu.Unlock()
	s.handOn(lent, s.b.nodeRemoved())
	return waits
}

// handOn gives lent entries to other members of their groups. removed is the result of nodeRemoved
// from before they were lent.
func (s *session) handOn(lent []core.Entry, removed func() bool) {
	contested := s.contestedOf(lent)
	if len(contested) == 0 {
		s.give(lent, removed)
		return
	}
	// The messages of QoS 2 stay in their order, and the others do not wait for them.
	var now, later []core.Entry
	for _, e := range lent {
		if e.QoS == 2 {
			later = append(later, e)
		} else {
			now = append(now, e)
		}
	}
	s.forfeit(contested, removed, func() { s.give(later, removed) })
	s.give(now, removed)
}

// give is handOn for entries that have no award.
func (s *session) give(lent []core.Entry, removed func() bool) {
	s.b.handOn(lent, func(e *core.Entry, given bool, code packets.ReasonCode) {
		s.handedOn(e, given, code, removed)
	})
}

// handedOn ends the handing on of one entry: the session drops the entry if another member has it,
// and otherwise keeps it. If the session has ended meanwhile, the entry is handed on again after a
// failure, and dropped if there is no other member.
func (s *session) handedOn(e *core.Entry, given bool, code packets.ReasonCode,
	removed func() bool,
) {
	s.mu.Lock()
	switch {
	case given && !code.IsError(), s.b.cluster != nil && s.b.cluster.isSurplus(e):
		s.core.Given(e.Seq)
	case s.phase.lives():
		s.core.TakeBack(e.Seq)
		s.pump(s.b.nano())
	case s.phase == phaseOver && s.b.cluster != nil && s.b.cluster.isLeaving():
		s.mu.Unlock()
		return // the heir hands the entry on, and must find it
	case code.IsError() && s.phase == phaseOver && s.b.cluster != nil && !removed():
		s.mu.Unlock()
		s.b.cluster.spawn(func() {
			s.b.cluster.lull(storeRetry)
			s.giveAgain(e, removed)
		})
		return
	default:
		s.core.Given(e.Seq)
		if s.phase == phaseOver {
			s.b.Drop(DroppedEvent{
				ClientID: s.clientID, TopicName: e.Msg.TopicName, QoS: e.QoS,
				Reason: DropSessionEnded,
			})
		}
	}
	s.stirExchanges()
	c := s.conn
	s.mu.Unlock()
	if c != nil {
		c.flush()
	}
}

// handOn routes each entry to its shared group again, and then calls done, perhaps later and on
// another goroutine. given reports whether a member was chosen, and code is the result.
func (b *Broker) handOn(list []core.Entry,
	done func(e *core.Entry, given bool, code packets.ReasonCode),
) {
	if len(list) == 0 {
		return
	}
	sc := b.scratch()
	defer sc.release()
	for i := range list {
		e := &list[i]
		if b.cluster != nil {
			b.cluster.handingOn.add()
		}
		b.handOnOne(sc, e, b.originToSend(e), func(given bool, code packets.ReasonCode) {
			done(e, given, code)
			if b.cluster != nil {
				b.cluster.handingOn.done()
			}
		})
	}
}

// handOnOne routes an entry to its shared group again. It calls then once, which gets whether a
// member was chosen, and the result. origin is sent with the message, and may be nil.
func (b *Broker) handOnOne(sc *scratch, e *core.Entry, origin *core.Origin,
	then func(given bool, code packets.ReasonCode),
) {
	if b.cluster != nil && b.cluster.isSurplus(e) {
		then(true, packets.Success)
		return
	}
	b.prepareHandOn(sc, e, origin)
	b.routeHandOn(sc, e.Share, then)
}

// routeHandOn routes the message of prepareHandOn to a group. For then, see handOnOne.
func (b *Broker) routeHandOn(sc *scratch, group string,
	then func(given bool, code packets.ReasonCode),
) {
	r, given := &sc.r, false
	if b.cluster != nil {
		given = b.cluster.node.routeGroup(sc, group)
	} else if g := b.groups.get(group); g != nil {
		given = b.deliverShared(sc, g)
		r.groupsOnly = true // for awaitStored
	}
	b.awaitStored(r)
	a := r.wait
	if a == nil {
		then(given, packets.Success)
		return
	}
	a.begin(func(code packets.ReasonCode) { then(given, code) })
}

// prepareHandOn makes sc.r the routing of an entry. For origin, see handOnOne.
func (b *Broker) prepareHandOn(sc *scratch, e *core.Entry, origin *core.Origin) {
	r := &sc.r
	p := publishOfMessage(e.Msg)
	r.again(&p, e.Msg, sc.nano)
	if r.origin = origin; origin == nil {
		// All nodes know that the group has had the message, or its exchange is over. Where the
		// message waits or is passed on, nobody must record the exchange again.
		r.msg = e.Msg.WithoutOrigin()
	}
	// The client may have reconnected to another node, and get the message again. A member with
	// QoS 2 does not record whether one with QoS 1 was sent the message before. A lost node may
	// have given the message to another member although this one was not connected.
	r.doubtful = e.Doubtful || e.Handed || e.State == core.Sent || e.QoS == 2
}

// repick gives messages for shared groups to other members, after the node that had been chosen
// was lost. Publishers get their acknowledgement when those have the messages.
func (n *forwarder) repick(o *outgoing) {
	picks := o.picks
	o.picks = nil
	if len(picks) == 0 || n.isOver(o) {
		return
	}
	defer n.gate.leave(n.gate.enter())
	sc := n.b.scratch()
	defer sc.release()
	has := n.state.Delivered.Has
	if o.patient { // a member on this node had the message before
		has = n.state.Delivered.HasAgreed
	}
	for i := range picks {
		for _, g := range picks[i].groups {
			e := core.Entry{Msg: picks[i].msg, QoS: picks[i].msg.QoS, Share: g, Doubtful: true}
			if has(e.Msg.Publisher, picks[i].origin, dedup.GroupOf(g)) {
				continue // a member with a persistent session has it from the lost node
			}
			if n.unaccepted.isWith(picks[i].exact, g) {
				continue
			}
			wait := picks[i].wait
			wait.add()
			n.b.handOnOne(sc, &e, picks[i].origin, func(given bool, code packets.ReasonCode) {
				if !given && !code.IsError() {
					n.b.Drop(DroppedEvent{
						TopicName: e.Msg.TopicName, QoS: e.QoS,
						Reason: DropSessionEnded,
					})
				}
				wait.finish(code)
			})
		}
	}
}

// shareable reports whether another member of the group may get an entry. It may not get a QoS 2
// message that was sent to this client, or may have been sent by a lost node.
func shareable(e *core.Entry) bool {
	switch e.State {
	case core.Queued:
		return e.QoS < 2 || !e.Doubtful
	case core.Sent:
		return e.QoS == 1
	}
	return false
}

// knownHereAlone reports whether the publisher may send a message again, and only this node knows
// that the group has already had it. If the message were handed on and this node lost, the group
// would get it twice.
func (b *Broker) knownHereAlone(e *core.Entry) bool {
	return b.cluster != nil && e.Fresh && e.Msg.Origin != nil &&
		b.cluster.state.Delivered.HasLocally(e.Msg.Publisher, e.Msg.Origin,
			dedup.GroupOf(e.Share))
}

// originToSend returns the origin with which an entry of a session is handed on. It is nil unless
// the session has ended before all nodes knew of the message. They then hear of it from the next
// member.
func (b *Broker) originToSend(e *core.Entry) *core.Origin {
	if b.knownHereAlone(e) {
		return e.Msg.Origin
	}
	return nil
}

// whenAgreed calls fn when all nodes know what has happened on this node so far. It does not call
// fn if the cluster removes this node before, even if the node has joined again: its heirs then
// have its sessions. The caller may hold a lock that fn takes.
func (b *Broker) whenAgreed(fn func()) { b.whenAgreedUnless(b.nodeRemoved(), fn) }

func (b *Broker) whenAgreedUnless(removed func() bool, fn func()) {
	n := b.cluster
	n.handingOn.add()
	b.journal.later(func(code packets.ReasonCode) {
		if removed() || n.life.Err() != nil {
			n.handingOn.done()
			return
		}
		n.spawn(func() {
			defer n.handingOn.done()
			if code.IsError() { // the store fails, or another node has one of the sessions
				n.lull(storeRetry)
				b.whenAgreedUnless(removed, fn)
				return
			}
			fn()
		})
	}, DurabilityQuorum)
}

// awaitHandedOn waits until other members of shared groups have the messages of members that were
// connected here, before this node leaves the cluster. Otherwise the heirs would find the messages
// in the sessions as well, or their senders would give them to a third member. It does not wait for
// a lease, without which nothing can be handed on.
func (n *clusterNode) awaitHandedOn(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	ctx, end := contextWhile(ctx, n.serving)
	defer end()
	_ = n.routes.settleAll(ctx) // so that no more of these messages are sent here
	_ = n.gather(ctx)
	n.handingOn.await(ctx)
}

// nodeRemoved returns a function that reports whether the cluster has removed this node since, even
// if the node has joined again. Its heirs then have the sessions that it had.
func (b *Broker) nodeRemoved() func() bool {
	n := b.cluster
	if n == nil {
		return func() bool { return false }
	}
	step := n.appliedStep()
	return func() bool { return n.wasGivenUpSince(step) }
}

// handsOn reports whether this node may hand on messages of the session: it must be the session's
// home. After the cluster has removed this node, the heir does it.
func (s *session) handsOn() bool {
	cl := s.b.cluster
	return cl == nil || (cl.isUp() && cl.state.IsHome(cl.name(), s.clientID))
}

// othersOnline reports whether any node has a member of the group that is online.
func (b *Broker) othersOnline(name string) bool {
	if b.groups.get(name).count().Online > 0 {
		return true
	}
	return b.cluster != nil && b.cluster.groupOnline(name)
}
