package engine

import (
	"time"

	"github.com/shoalmq/shoal/packets"
)

// ackSlot is an acknowledgement for a packet from the client. They are sent in the order of the
// packets [MQTT-4.6.0-2, -3], even if a later one is ready first.
type ackSlot struct {
	id      uint16
	typ     packets.Type
	code    packets.ReasonCode
	pending *pendingAnswer // nil if it is ready
	reason  string         // Reason String of a refusal
}

// pendingAnswer is the result of a message that is not accepted yet. It outlives the connection:
// if the client sends a QoS 2 message again on its next connection, it gets the answer to the
// first one. Its fields are guarded by the session's lock.
type pendingAnswer struct {
	done bool
	code packets.ReasonCode
	// silent: the client gets no answer. Its connection is closed, and it sends the message
	// again.
	silent bool
}

// answer queues an acknowledgement. The caller holds s.mu, and flushes c afterwards.
func (c *conn) answer(slot ackSlot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks.push(slot)
	c.releaseAcks()
}

// releaseAcks moves acknowledgements from the queue to the outbox, up to the first one that is
// not ready. The caller holds s.mu and c.mu.
func (c *conn) releaseAcks() {
	n := 0
	waiting := c.acks.waiting()
	for ; n < len(waiting); n++ {
		slot := &waiting[n]
		if slot.pending != nil {
			if !slot.pending.done {
				break
			}
			if slot.pending.code.IsError() {
				slot.code = slot.pending.code
			}
		}
		c.appendAck(slot)
	}
	if n > 0 {
		c.acks.remove(n)
	}
}

func (c *conn) appendAck(slot *ackSlot) {
	if c.closesAt(slot, slot.code) {
		c.kick(kicked{code: slot.code, silent: true})
		return
	}
	if slot.typ == packets.TypePubAck || (slot.typ == packets.TypePubRec && slot.code.IsError()) {
		c.s.core.Finish()
	}
	if slot.code != packets.Success {
		slot.code = fit(slot.code, slot.typ)
		if slot.reason != "" && c.version >= packets.V5 && !c.quiet {
			c.appendRefusal(slot)
			return
		}
	}
	c.out.Commit(packets.AppendAck(c.out.Reserve(8), slot.typ, c.version, slot.id, slot.code))
}

// closesAt reports whether the connection is closed in place of this acknowledgement, since the
// message was refused with code. MQTT 3.1.1 cannot refuse a message, and a QoS 2 message that some
// subscribers may have must not be refused either. The client sends it again.
func (c *conn) closesAt(slot *ackSlot, code packets.ReasonCode) bool {
	return code.IsError() && slot.pending != nil && (c.version < packets.V5 ||
		slot.pending.silent ||
		(slot.typ == packets.TypePubRec && code == errCannotKeep.ReasonCode))
}

// appendRefusal appends an acknowledgement with a Reason String, or without it if the packet
// would be too large for the client. The caller holds c.mu.
func (c *conn) appendRefusal(slot *ackSlot) {
	var p packets.Packet
	props := packets.Properties{ReasonString: packets.Some(slot.reason)}
	if slot.typ == packets.TypePubAck {
		p = &packets.PubAck{PacketID: slot.id, ReasonCode: slot.code, Properties: props}
	} else {
		p = &packets.PubRec{PacketID: slot.id, ReasonCode: slot.code, Properties: props}
	}
	b, err := c.encodeAnswer(p)
	if err != nil {
		c.cannotSay(err)
		return
	}
	c.out.Append(b)
}

// answerPublish queues the acknowledgement of a PUBLISH that was routed. It is sent when a is
// complete, or at once if a is nil.
func (c *conn) answerPublish(sc *scratch, slot ackSlot, a *acceptance) {
	s := c.s
	if a == nil {
		s.mu.Lock()
		if s.serves(c) {
			c.answer(slot)
			sc.soil(c)
		}
		s.mu.Unlock()
		return
	}
	answer := answerOf(a)
	p := &answer.pending
	slot.pending = p
	answer.s, answer.slot = s, slot
	s.mu.Lock()
	switch {
	case sc.r.reserves:
		s.core.Reserve(slot.id, p)
		d, slot := sc.r.durability, slot
		a.onDone(func(code packets.ReasonCode) { s.routed(slot, d, code) })
	case slot.typ == packets.TypePubRec:
		s.core.SetToken(slot.id, p)
	}
	if s.serves(c) {
		c.answer(slot)
		c.refused(&slot, a.result())
	}
	s.mu.Unlock()
	a.finish(packets.Success)
}

// resolve completes the pending acknowledgement of slot and sends it on the present connection of
// the session.
func (s *session) resolve(slot ackSlot, code packets.ReasonCode) {
	s.resolving(func() { s.settle(slot, code) })
}

// resolveAll is resolve for several complete acceptances.
func (s *session) resolveAll(list []*acceptance) {
	s.resolving(func() {
		for _, a := range list {
			s.settle(answerOf(a).slot, a.result())
		}
	})
}

// resolving calls settle with s.mu held, and then sends the acknowledgements that are ready.
func (s *session) resolving(settle func()) {
	s.mu.Lock()
	if !s.isValid() { // the client sends the message again to the session's next home
		s.mu.Unlock()
		return
	}
	settle()
	c, first := s.conn, false
	if c != nil {
		c.mu.Lock()
		c.releaseAcks()
		first = c.soil()
		c.mu.Unlock()
	}
	s.mu.Unlock()
	if first {
		s.b.late.add(c)
	}
	if c != nil {
		c.wakeReader()
	}
}

// settle records the result of the message that slot acknowledges. The caller holds s.mu.
func (s *session) settle(slot ackSlot, code packets.ReasonCode) {
	slot.pending.done, slot.pending.code = true, code
	if slot.typ == packets.TypePubRec {
		s.settleExchange(slot.pending, slot, code)
	}
	if s.conn != nil {
		s.conn.refused(&slot, code)
	}
}

// settleExchange records the result of a QoS 2 message. If the message could not be stored,
// subscribers may already have got it, so the client gets no answer. The caller holds s.mu.
func (s *session) settleExchange(p *pendingAnswer, slot ackSlot, code packets.ReasonCode) {
	if token, _ := s.core.Pending(slot.id); token != any(p) {
		return // the client has sent the message again or has released it
	}
	switch {
	case !code.IsError():
		s.core.SetToken(slot.id, nil)
		return
	case code == errCannotKeep.ReasonCode && s.isLasting() && s.b.journal.answersWhenKept(s, slot):
		return
	}
	s.core.Release(slot.id)
}

// repeatPubRec answers a QoS 2 PUBLISH that the client sends again. The caller holds s.mu.
func (c *conn) repeatPubRec(id uint16, token any) {
	slot := ackSlot{id: id, typ: packets.TypePubRec}
	if p, ok := token.(*pendingAnswer); ok {
		c.mu.Lock()
		queued := c.acks.has(p)
		c.mu.Unlock()
		if queued {
			return
		}
		slot.pending = p
	}
	c.answer(slot)
	if slot.pending != nil && c.b.journal.steps().hasSeries() {
		// The message belongs to an earlier series, and may be refused when this one is not.
		c.fenceUntilAllAnswered()
	}
}

// awaitAcks stops reading while more acknowledgements are pending than the Receive Maximum
// allows. This limits MQTT 3 clients, which do not know the Receive Maximum, and clients that
// send superfluous PUBRECs.
func (c *conn) awaitAcks() {
	for {
		c.mu.Lock()
		waiting := max(len(c.acks.waiting()), len(c.rels))
		if waiting <= int(c.limits.ReceiveMaximum) || c.broken != nil {
			c.mu.Unlock()
			return
		}
		c.mu.Unlock()
		if c.order.Load() != nil || (waiting <= crowdedAcks*int(c.limits.ReceiveMaximum) &&
			c.isCrowded()) {
			return
		}
		<-c.wake // kick wakes it as well
	}
}

// longestDrain is the longest single pause in reading from a publisher that fills a queue.
const longestDrain = 100 * time.Millisecond

// manyAcks is the number of pending acknowledgements above which a publisher that fills a queue
// is no longer read.
const manyAcks = 64

// awaitDrain pauses reading from a client that fills another client's queue, if that queue is far
// over its limits, or if the client has many unacknowledged messages. Without this, the queue
// would grow without limit, and the subscribers would get no processor time to empty it. There is
// no pause for a client whose own queue is full as well, because its next packets may be
// acknowledgements that empty it.
func (c *conn) awaitDrain(sc *scratch) {
	limit := min(sc.drain/2, longestDrain)
	far := sc.far
	sc.drain, sc.far = 0, false
	c.mu.Lock()
	far = far || len(c.acks.waiting()) > manyAcks
	c.mu.Unlock()
	if !far {
		return
	}
	if c.order.Load() != nil || c.isCrowded() {
		return
	}
	sc.flush()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	defer sc.lookAtClock()
	for {
		select {
		case <-c.wake:
			if c.order.Load() != nil {
				return
			}
		case <-timer.C:
			return
		}
	}
}

// crowdedAcks replaces the limit of awaitAcks by a multiple of it, for clients whose own queue is
// over its limits. Two clients that send each other messages could otherwise block each other.
const crowdedAcks = 16

// isCrowded reports whether the client's own queue is over its limits.
func (c *conn) isCrowded() bool {
	if c.s == nil {
		return false
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	return c.s.core.Crowded()
}

// finishAcks waits up to a second for the acknowledgements of messages that the client sent
// before its DISCONNECT.
func (c *conn) finishAcks() {
	timer := time.NewTimer(time.Second)
	defer timer.Stop()
	for {
		c.mu.Lock()
		waiting := len(c.acks.waiting()) > 0 && c.broken == nil
		c.mu.Unlock()
		if !waiting || c.order.Load() != nil {
			return
		}
		select {
		case <-c.wake:
		case <-timer.C:
			return
		}
	}
}

// wakeReader wakes a reader that waits in awaitAcks.
func (c *conn) wakeReader() {
	notify(c.wake)
}

// dropAcks deletes the pending acknowledgements when the connection ends.
func (c *conn) dropAcks() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks, c.rels = ackQueue{}, nil
}

// publisherAnswer is the acknowledgement of a PUBLISH, together with the acceptance that it waits
// for, so that most messages need one allocation for both.
type publisherAnswer struct {
	wait    acceptance
	s       *session
	slot    ackSlot
	pending pendingAnswer
}

func (p *publisherAnswer) complete(code packets.ReasonCode) { p.s.resolve(p.slot, code) }

// answerOf returns the acknowledgement that waits for a, or nil if a function waits for it.
func answerOf(a *acceptance) *publisherAnswer {
	p, _ := a.receiver().(*publisherAnswer)
	return p
}

// finishBatch calls finish for all acceptances in their order. A batch has many consecutive
// messages of one publisher, whose session is locked once for all of them. finishBatch changes
// list.
func finishBatch(list []*acceptance, code packets.ReasonCode) {
	var s *session
	var run []*acceptance // complete, all of s; it uses the memory of list
	end := func() {
		if len(run) > 0 {
			s.resolveAll(run)
			run = nil
		}
	}
	for i, a := range list {
		if !a.giveBack(code) {
			continue
		}
		p := answerOf(a)
		if p == nil {
			end()
			a.deliver()
			continue
		}
		if p.s != s {
			end()
		}
		if run == nil {
			s, run = p.s, list[i:i]
		}
		run = append(run, a)
	}
	end()
}
