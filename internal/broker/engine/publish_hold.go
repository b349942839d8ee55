package engine

import (
	"hash/maphash"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

// A client may not repeat a message that got an answer with an error [MQTT-4.4.0-2], and many
// libraries take such an answer for success. So a QoS 1 or 2 message that would be accepted later
// is held: the connection keeps it without an answer, and waits in a line of package backpressure.
// When the line calls, the reader runs the message through Conn.publish again.
//
// The client's later QoS 1 and 2 messages are held behind it, because they must not overtake it.
// All other packets are handled as usual, since the client's acknowledgements may be what makes
// space. Nothing of a held message is in the session, so it is forgotten with the connection.
//
// A connection holds as many messages as the Receive Maximum, as far as the memory allows. It
// discards those after that, and is closed when the held ones have been accepted, which makes the
// client send the rest again. Its will then has a grace period; see will_grace.go.

// heldMessages are those of one connection. Only the reader uses them, except where noted.
type heldMessages struct {
	c           *Conn
	first, last *heldMessage
	keys        map[heldKey]bool // one for each message
	// discards is set once a message could not be held. All later ones are then discarded too.
	discards bool
	// isWaiting says that the connection stands in a line. It is false while the reader releases
	// messages, and hasReleased then says whether one of them has left.
	isWaiting, hasReleased bool
	place                  backpressure.Place

	// The goroutine of the line uses these.
	refused  atomic.Pointer[refusedMessage]
	isCalled atomic.Bool
}

// heldMessage is a publication in memory of its own.
type heldMessage struct {
	publication
	refusal *refusal // the answer, if that was already decided when the message arrived
	cost    int
	next    *heldMessage
}

// heldKey recognises a message that the client sends again on the same connection. With QoS 1 the
// content counts too, because some clients reuse an identifier after a timeout of their own.
type heldKey struct {
	id      uint16
	content uint64
}

var heldSeed = maphash.MakeSeed()

// key returns the heldKey of the message as the client has sent it.
func (m *publication) key() heldKey {
	switch {
	case m.heldAs.id != 0:
		return m.heldAs
	case m.packet.QoS == 2:
		return heldKey{id: m.packet.PacketID}
	}
	content := maphash.String(heldSeed, m.topic) + 31*maphash.Bytes(heldSeed, m.payload)
	return heldKey{m.packet.PacketID, content}
}

// heldCost returns about how much memory a message takes while it is held.
func heldCost(p *packets.Publish) int {
	const perMessage, perProperty = 768, 32
	return perMessage + sizeOfPublish(p) + perProperty*len(p.Properties.UserProperties)
}

// takesRefusalCodes reports whether the client is told of a lack of space or a failing store with a
// reason code.
func (c *Conn) takesRefusalCodes() bool {
	return c.version >= packets.V5 && c.b.cfg.Compatibility.RefusalCodes
}

// refuseOrHold answers a message that is refused, or holds it if it would be accepted later.
func (c *Conn) refuseOrHold(batch *Batch, m *publication, r *refusal) *connEnd {
	p := m.packet
	if r.waitsFor == (limits.Cause{}) || p.QoS == 0 {
		return c.refusePublish(batch, p, r)
	}
	if !m.wasRefused && r.waitsFor != undecided {
		m.wasRefused = true
		c.reportRefusal(p, r)
	}
	if end := c.checkFence(); end != nil {
		return end
	}
	// If another node may already have delivered the message, the client must not consider it
	// refused.
	mayBeOut := p.QoS == 2 && p.Dup && c.b.cluster != nil && c.s.checkPersistent()
	if c.takesRefusalCodes() && !mayBeOut && r.waitsFor != undecided {
		return c.answerRefused(batch, p, r)
	}
	batch.endRun() // the earlier messages are acknowledged
	c.holdFirst(batch, m, r.waitsFor)
	return nil
}

// reportRefusal counts a message that its publisher still has.
func (c *Conn) reportRefusal(p *packets.Publish, r *refusal) {
	var why limits.Cause
	switch r.waitsFor.Limit {
	case limits.CauseTenant:
		c.extras.admission.Account().TurnAway()
		why = r.waitsFor
	case limits.CauseSystemQueue:
		why = r.waitsFor
	}
	c.b.drops.RefuseFor(why, c.dropOf(p, r.drop))
}

// holdFirst holds a refused message before all others, and joins the line for why.
func (c *Conn) holdFirst(batch *Batch, m *publication, why limits.Cause) {
	h := c.readExtras().held
	isNew := h == nil
	if isNew {
		h = &heldMessages{c: c, keys: make(map[heldKey]bool)}
		h.place.Publisher = h
		c.ensureExtras().held = h
	}
	refused := &refusedMessage{
		publisher: c.clientID, from: c.s, deliveryQoS: m.deliveryQoS, isPrepared: m.isPrepared,
	}
	if a := c.extras.admission; a != nil {
		refused.tenant = a.Account()
	}
	if !isNew || c.b.memory.MayHold(heldCost(m.packet), true) {
		e := h.keep(batch, m)
		e.next, h.first = h.first, e
		if e.next == nil {
			h.last = e
		}
		refused.packet = e.packet
	} else {
		h.discards = true
		refused.describe(m.packet)
	}
	if why == undecided {
		refused.askAgainAt = time.Now().Add(access.CheckRetryInterval)
	}
	h.refused.Store(refused)
	h.isWaiting = true
	switch {
	case isNew || h.hasReleased:
		c.b.waiting.Wait(&h.place, why)
	case why == undecided: // the Authorizer may never decide about this one client
		c.b.waiting.WaitLast(&h.place, why)
	default:
		c.b.waiting.WaitAgain(&h.place, why)
	}
}

// holdLast holds a message behind the others. r is its refusal, or nil.
func (h *heldMessages) holdLast(batch *Batch, m *publication, r *refusal) {
	e := h.keep(batch, m)
	e.refusal = r
	h.last.next, h.last = e, e
}

// keep copies a message, and counts it.
func (h *heldMessages) keep(batch *Batch, m *publication) *heldMessage {
	e := &heldMessage{publication: *m, cost: heldCost(m.packet)}
	e.packet = m.packet.Clone()
	if m.heldAs.id == 0 {
		e.heldAs, e.heldSince = m.key(), batch.nano
		e.topic, e.payload = strings.Clone(m.topic), nil
		e.call.argument = strings.Clone(m.call.argument)
	}
	h.keys[e.heldAs] = true
	h.c.b.memory.Hold(e.cost)
	return e
}

// takeFirst removes the oldest message.
func (h *heldMessages) takeFirst() *heldMessage {
	e := h.first
	h.first = e.next
	delete(h.keys, e.heldAs)
	h.c.b.memory.Hold(-e.cost)
	return e
}

// ignoresWhileHolding reports whether a message that arrives behind held ones is dropped, because
// it repeats one of them or there is no space for it. It may release held messages to make space.
func (c *Conn) ignoresWhileHolding(batch *Batch, m *publication) (ignores bool, _ *connEnd) {
	h := c.extras.held
	if h.discards || h.keys[m.key()] {
		return true, nil
	}
	for c.extras.held != nil {
		isFull := len(h.keys) >= int(c.limits.ReceiveMaximum)
		switch {
		case !isFull && c.b.memory.MayHold(heldCost(m.packet), false):
			return false, nil
		case isFull && c.version >= packets.V5 && c.b.cfg.Compatibility.StrictReceiveMaximum:
			return true, c.protocolEnd(errReceiveMaximum)
		case !c.awaitCall(batch):
			h.discards = true
			return true, nil
		}
		if end := c.releaseHeld(); end != nil {
			return true, end
		}
		if h.discards || c.extras.held != nil && !h.hasReleased {
			h.discards = true
			return true, nil
		}
	}
	return false, nil
}

// callTimeout is how long the reader waits for space before it starts to discard messages. So a
// client without a window is slowed down by TCP while its consumer works, and is not disconnected.
const callTimeout = time.Second

// awaitCall reports whether the line calls within callTimeout. The time does not count against the
// Keep Alive.
func (c *Conn) awaitCall(batch *Batch) bool {
	batch.Flush()
	timer := time.NewTimer(callTimeout)
	defer timer.Stop()
	defer c.resumeBatch(batch)
	for c.closing.Load() == nil {
		if c.isCalled() {
			return true
		}
		select {
		case <-c.woken():
		case <-timer.C:
			return false
		}
	}
	return false
}

// isCalled reports whether the reader must call releaseHeld.
func (c *Conn) isCalled() bool {
	h := c.readExtras().held
	return h != nil && h.isCalled.Load()
}

// releaseHeld publishes the held messages in their order, until one of them is held again.
func (c *Conn) releaseHeld() *connEnd {
	if end := c.checkLoginExpiry(); end != nil {
		return end
	}
	h := c.extras.held
	h.isCalled.Store(false)
	h.isWaiting, h.hasReleased = false, false
	batch := c.b.NewBatch()
	defer batch.Release()
	batch.conn = c
	batch.needsRoom = true
	for h.first != nil && !h.isWaiting {
		if c.closing.Load() != nil {
			h.discards = true // the reader may still handle what has arrived
			return nil
		}
		if end := c.publishHeld(batch, h.takeFirst()); end != nil {
			return end
		}
		h.hasReleased = h.hasReleased || !h.isWaiting
	}
	batch.Flush() // before the next publisher is called
	if !h.isWaiting {
		c.forgetHeld()
		if h.discards {
			c.grantWillGrace()
			c.kick(closeReason{
				code: packets.QuotaExceeded, reason: reasonDiscarded, ackTimeout: leaveAcksTimeout,
			})
		}
	}
	c.setDeadline(c.nextDue())
	return c.endBatch(batch)
}

const reasonDiscarded = "the server had no space for some of the unacknowledged messages; " +
	"connect again, and repeat them"

func (c *Conn) publishHeld(batch *Batch, e *heldMessage) *connEnd {
	batch.pub = *e.packet // the line may still be reading the original
	batch.ownBody = nil
	m := &e.publication
	m.packet = &batch.pub
	if e.refusal != nil {
		return c.refusePublish(batch, m.packet, e.refusal)
	}
	m.exchange = c.resumeExchange(m.packet)
	if m.exchange.over {
		return m.exchange.end
	}
	return c.publish(batch, m)
}

// forgetHeld drops the held messages, and leaves the line.
func (c *Conn) forgetHeld() {
	h := c.readExtras().held
	if h == nil {
		return
	}
	for h.first != nil {
		h.takeFirst()
	}
	c.b.waiting.Leave(&h.place)
	c.extras.held = nil
}

// refusedMessage is what the line needs to know of the message for which a publisher waits. It is
// never changed.
type refusedMessage struct {
	publisher   string
	from        *Session // of the publisher; may be nil
	packet      *packets.Publish
	omitted     int // the bytes that packet lacks, if there was no memory to hold the message
	deliveryQoS packets.Optional[packets.QoS]
	isPrepared  bool            // as in publication; until then, the subscribers are not known
	tenant      *limits.Account // may be nil
	askAgainAt  time.Time       // zero unless the Authorizer has not decided
}

// describe keeps no more of a packet than decides whether it is refused.
func (m *refusedMessage) describe(p *packets.Publish) {
	m.packet = &packets.Publish{
		TopicName: strings.Clone(p.TopicName), QoS: p.QoS, Retain: p.Retain,
		Payload: make([]byte, min(1, len(p.Payload))), // with RETAIN, an empty one is a deletion
	}
	m.omitted = sizeOfPublish(p) - sizeOfPublish(m.packet)
}

// Obstacle implements backpressure.Publisher.
func (h *heldMessages) Obstacle() (why limits.Cause, isBlocked bool) {
	return h.refused.Load().obstacle(h.c.b)
}

// obstacle repeats the checks that refuse a message for the present.
func (m *refusedMessage) obstacle(b *Broker) (why limits.Cause, isBlocked bool) {
	switch {
	case time.Now().Before(m.askAgainAt):
		return undecided, true
	case b.limits.LacksMemoryFor(m.packet, m.omitted, m.publisher):
		return limits.Cause{Limit: limits.CauseMemory}, true
	case m.tenant != nil && m.tenant.KeepsPublishersWaiting():
		return limits.CauseOfAccount(m.tenant), true
	case !m.isPrepared:
		return why, false
	}
	batch := b.NewBatch()
	defer batch.releaseMessage()
	batch.pub = *m.packet
	batch.routed.begin(&batch.pub, m.publisher, m.from, batch)
	batch.routed.deliveryQoS = m.deliveryQoS
	batch.routed.omitted = m.omitted
	if r := b.lackOfSpace(batch); r != nil {
		return r.waitsFor, true
	}
	return limits.Cause{Limit: limits.CauseStore}, b.mayStillFailElsewhere(m.packet.TopicName)
}

// Call implements backpressure.Publisher.
func (h *heldMessages) Call() {
	h.isCalled.Store(true)
	h.c.alertReader()
}
