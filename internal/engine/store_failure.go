package engine

import (
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/metrics"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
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

// errCannotStore refuses a message that must be stored while the store fails.
var errCannotStore = &errs.Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "the broker's store fails, and the message would have to be kept; publish it again later",
}

// errCannotStoreSubscription refuses a subscription of a persistent session while the store fails.
var errCannotStoreSubscription = &errs.Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "the broker's store fails, and the subscription would have to be kept; subscribe again later",
}

// KVWriter returns the writer with which the journal writes to a store, nil if there is no store.
func (j *journal) KVWriter() *kv.Writer {
	if j == nil {
		return nil
	}
	return j.Store.KVWriter()
}

// cannotStore reports whether the store fails and the routed message must be stored.
func (b *Broker) cannotStore(sc *Batch) bool {
	log := b.journal.KVWriter()
	if log == nil || !log.Refuses() {
		return false
	}
	r := &sc.routed
	switch {
	case r.packet.Retain && (r.packet.QoS > 0 || log.Full()):
		return true
	case r.packet.QoS == 2 && r.from != nil && r.from.checkPersistent(): // its packet identifier must be stored
		return true
	case r.QoS() == 0:
		return false
	}
	sc.match()
	for _, t := range sc.matches {
		if mustStoreFor(t, r) {
			return true
		}
	}
	return false
}

// mustStoreFor reports whether the message must be stored for a subscription or group. Messages of
// a group are stored for every member with QoS 1 or 2, also if its session ends with its
// connection; see storeForGroups.
func mustStoreFor(t target, r *Routed) bool {
	switch t := t.(type) {
	case *Subscription:
		return t.s != nil && t.qos > 0 && (!t.noLocal || t.s != r.from) && t.s.checkPersistent()
	case *Group:
		t.mu.Lock()
		defer t.mu.Unlock()
		return slices.ContainsFunc(t.members, func(m *Subscription) bool {
			return m.s != nil && m.qos > 0
		})
	}
	return false
}

// refuseUnstored answers a PUBLISH that cannot be stored. It closes the connection of MQTT 3
// clients, because MQTT 3 cannot refuse a message. It also closes the connection if another node
// may already have delivered the message, because the client must not consider it refused.
func (c *Conn) refuseUnstored(sc *Batch, p *packets.Publish) (connEnd, bool) {
	c.dropPublish(p, metrics.DropStoreAway, errCannotStore.ReasonCode)
	mayBeOut := p.QoS == 2 && p.Dup && c.b.cluster != nil && c.s.checkPersistent()
	if p.QoS > 0 && (c.version < packets.V5 || mayBeOut) {
		return connEnd{code: errCannotStore.ReasonCode, err: errCannotStore}, false
	}
	sc.reason = errCannotStore.Reason
	return c.refusedPublish(sc, p, errCannotStore.ReasonCode)
}

// dropUnstored reports a refused message of the program, or a refused will.
func (b *Broker) dropUnstored(m *Message, publisher string) {
	b.Drop(metrics.DroppedEvent{
		ClientID: publisher, TopicName: strings.Clone(m.TopicName), QoS: m.QoS,
		Reason: metrics.DropStoreAway,
	})
}

// TransferOffer records when another node last fetched the subscriptions of a session. That node
// collects new messages as well.
type TransferOffer struct {
	at              time.Time
	failedSequences series.Mark
}

// publishSequence identifies the messages of a connection: once one is refused, the later ones are
// too. Only the reader uses it.
type publishSequence struct {
	number uint64 // see series.ID
	used   int64  // when the last message joined it, in Unix nanoseconds
}

// joinSequence is passFence, and then adds the routed message to the publish sequence of its
// connection.
func (c *Conn) joinSequence(sc *Batch) (connEnd, bool) {
	end, ok := c.passFence(sc)
	if !ok || !c.b.journal.steps().HasSequences() {
		return end, ok
	}
	// After a long pause, this node may have forgotten that the sequence has failed, while others
	// remember.
	paused := c.sequence.number != 0 && sc.nano-c.sequence.used >= int64(series.Retention)
	id := series.ID{Origin: sc.routed.id.Origin, Number: c.sequence.number}
	if paused || c.b.cluster.failedSequences.Has(id) {
		sc.Flush()
		c.fenceUntilAllAcked()
		if end, ok = c.passFence(sc); !ok {
			return end, false
		}
		c.mu.Lock()
		if !c.acks.isHeld() { // passFence does not wait while the store fails here
			c.sequence.number = 0
		}
		c.mu.Unlock()
	}
	if c.sequence.number == 0 {
		c.sequence.number = sc.routed.id.Number
	}
	c.sequence.used = sc.nano
	sc.routed.sequence = series.ID{Origin: sc.routed.id.Origin, Number: c.sequence.number}
	return c.isOpen()
}

// refuses reports whether the session refuses the routed message because the store fails, or has
// failed for an earlier message. The caller holds s.mu.
func (s *Session) refuses(sc *Batch, e *core.Entry) bool {
	// A message that is redelivered may already be acknowledged.
	return s.b.journal != nil && !sc.routed.groupsOnly && s.b.journal.RefusesEntry(s, sc, e)
}

// RefusesInSequence reports whether the session refuses the routed message because the shared store
// fails, or has failed for an earlier message of its publish sequence. failed says that the store
// failed when the message arrived from another node. The caller holds s.mu.
func (s *Session) RefusesInSequence(sc *Batch, e *core.Entry, failed bool) bool {
	n, id := s.b.cluster, sc.routed.sequence
	switch {
	case s.offered != nil && s.conn == nil && n.MoveMayCommit(s.offered.at) && !n.sharedWriter.Full():
		// While the store fails, the publisher gets an error nevertheless.
		return n.failedSequences.HadAt(id, s.offered.failedSequences)
	case s.stores(e) && (failed || n.sharedWriter.Refuses()):
		n.failedSequences.Add(id)
	case !n.failedSequences.Has(id) || (!s.stores(e) && s.expiry == 0):
		return false
	}
	if s.offered != nil {
		s.offered.failedSequences = n.failedSequences.Now()
	}
	return true
}
