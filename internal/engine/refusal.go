package engine

import (
	"slices"
	"strings"

	"github.com/shoalmq/shoal/packets"
)

// While the store fails, a message that must be stored is refused before any subscriber gets it.
// Otherwise its publisher would send it again, and subscribers that do not need storage would get
// it each time.
//
// The message during which the failure is noticed may already have been delivered. If it has QoS
// 2, it gets no answer: the connection is closed, and the packet identifier stays in use in the
// publisher's session. When the client sends the message again, nobody gets it a second time, and
// it is answered when the store works.

// errCannotKeep refuses a message that must be stored while the store fails.
var errCannotKeep = &Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "the broker's store fails, and the message would have to be kept; publish it again later",
}

// errSubscriptionUnkept refuses a subscription of a persistent session while the store fails.
var errSubscriptionUnkept = &Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "the broker's store fails, and the subscription would have to be kept; subscribe again later",
}

// storeLog returns the log with which the journal writes to a store, nil if there is no store.
func (j *journal) storeLog() *storeLog {
	if j == nil {
		return nil
	}
	return j.sessionStore.storeLog()
}

// cannotKeep reports whether the store fails and the message in sc.r must be stored.
func (b *Broker) cannotKeep(sc *scratch) bool {
	log := b.journal.storeLog()
	if log == nil || !log.refuses() {
		return false
	}
	r := &sc.r
	switch {
	case r.p.Retain && (r.p.QoS > 0 || log.full()):
		return true
	case r.p.QoS == 2 && r.from != nil && r.from.lasts(): // its packet identifier must be stored
		return true
	case r.qos() == 0:
		return false
	}
	sc.match()
	for _, t := range sc.matches {
		if lastsFor(t, r) {
			return true
		}
	}
	return false
}

// lastsFor reports whether the message must be stored for a subscription or group. Messages of a
// group are stored for every member with QoS 1 or 2, also if its session ends with its connection;
// see keepShares.
func lastsFor(t target, r *routing) bool {
	switch t := t.(type) {
	case *subscription:
		return t.s != nil && t.qos > 0 && (!t.noLocal || t.s != r.from) && t.s.lasts()
	case *group:
		t.mu.Lock()
		defer t.mu.Unlock()
		return slices.ContainsFunc(t.members, func(m *subscription) bool {
			return m.s != nil && m.qos > 0
		})
	}
	return false
}

// refuseUnkept answers a PUBLISH that cannot be stored. It closes the connection of MQTT 3
// clients, because MQTT 3 cannot refuse a message. It also closes the connection if another node
// may already have delivered the message, because the client must not take it for refused.
func (c *conn) refuseUnkept(sc *scratch, p *packets.Publish) (ended, bool) {
	c.dropPublish(p, DropStoreAway, errCannotKeep.ReasonCode)
	mayBeOut := p.QoS == 2 && p.Dup && c.b.cluster != nil && c.s.lasts()
	if p.QoS > 0 && (c.version < packets.V5 || mayBeOut) {
		return ended{code: errCannotKeep.ReasonCode, err: errCannotKeep}, false
	}
	sc.reason = errCannotKeep.Reason
	return c.refusedPublish(sc, p, errCannotKeep.ReasonCode)
}

// answersWhenKept handles a QoS 2 message that the client sends again after it could not be
// stored: the message is answered when the store works. The caller holds s.mu.
func (o *ownStore) answersWhenKept(s *session, slot ackSlot) bool {
	again := new(pendingAnswer)
	slot.pending = again
	s.core.SetToken(slot.id, again)
	a := newAcceptance(func(code packets.ReasonCode) {
		s.mu.Lock()
		token, _ := s.core.Pending(slot.id)
		s.mu.Unlock()
		if token == any(again) && !code.IsError() {
			// otherwise the client has sent PUBREL, or the broker stops
			s.resolve(slot, code)
		}
	})
	o.log.enqueuePatient(a)
	return true
}

// dropUnkept reports a refused message of the program, or a refused will.
func (b *Broker) dropUnkept(m *Message, publisher string) {
	b.Drop(DroppedEvent{
		ClientID: publisher, TopicName: strings.Clone(m.TopicName), QoS: m.QoS,
		Reason: DropStoreAway,
	})
}
