package engine

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// AckSlot is an acknowledgement for a packet from the client. They are sent in the order of the
// packets [MQTT-4.6.0-2, -3], even if a later one is ready first.
type AckSlot struct {
	ID        uint16
	Type      packets.Type
	code      packets.ReasonCode
	isHandled bool       // a Handler decides the result
	Pending   *ackResult // nil if it is ready
	reason    string     // Reason String of a refusal
	began     int64      // when the PUBLISH arrived, if it is timed
}

// ackResult is the result of a message that is not accepted yet. It outlives the connection:
// if the client sends a QoS 2 message again on its next connection, it gets the answer to the
// first one. Its fields are guarded by the session's lock.
type ackResult struct {
	done bool
	code packets.ReasonCode
	// silent: the client gets no answer. Its connection is closed, and it sends the message
	// again.
	silent bool
}

// queueAck queues an acknowledgement. The caller holds s.mu, and flushes c afterwards.
func (c *Conn) queueAck(slot AckSlot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks.push(slot)
	c.releaseAcks()
}

// queueAcks queues acknowledgements that the batch flushes. The caller holds s.mu.
func (c *Conn) queueAcks(batch *Batch, slots []AckSlot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range slots {
		if slots[i].Pending == nil && len(c.acks.waiting()) == 0 {
			c.appendAck(&slots[i])
		} else {
			c.acks.push(slots[i])
		}
	}
	c.releaseAcks()
	if c.markDirty() {
		batch.dirty = append(batch.dirty, c)
	}
}

// releaseAcks moves acknowledgements from the queue to the outbox, up to the first one that is
// not ready. The caller holds s.mu and c.mu.
func (c *Conn) releaseAcks() {
	n := 0
	waiting := c.acks.waiting()
	for ; n < len(waiting); n++ {
		slot := &waiting[n]
		if slot.Pending != nil {
			if !slot.Pending.done {
				break
			}
			if slot.Pending.code.IsError() {
				slot.code = slot.Pending.code
			}
		}
		if slot.code.IsError() && c.acks.withholds && slot.isTemporary() {
			continue
		}
		if slot.code.IsError() && c.delaysRefusal(slot) {
			break
		}
		c.appendAck(slot)
	}
	if n > 0 {
		c.acks.remove(n)
		if c.acks.refusalDue && !c.acks.isHeld() {
			c.refusalsSent()
		}
	}
}

func (c *Conn) appendAck(slot *AckSlot) {
	if c.closesAt(slot, slot.code) {
		c.acks.withholds = true
		c.kick(closeReason{code: slot.code, reason: reasonInDoubt})
		return
	}
	if slot.began != 0 {
		c.b.counters.AcknowledgeTime.Observe(time.Duration(c.b.Nano() - slot.began))
	}
	if slot.Type == packets.TypePubAck || (slot.Type == packets.TypePubRec && slot.code.IsError()) {
		c.s.queue.Finish()
	}
	if slot.code != packets.Success {
		slot.code = errs.AllowedCode(slot.code, slot.Type)
		if slot.reason != "" && c.version >= packets.V5 && !c.quiet {
			c.appendRefusal(slot)
			return
		}
	}
	c.out.Commit(packets.AppendAck(c.out.Reserve(8), slot.Type, c.version, slot.ID, slot.code))
}

// reasonInDoubt is the Reason String of a DISCONNECT that comes in place of an acknowledgement.
const reasonInDoubt = "the store or a node fails or is full, and some subscribers may have the " +
	"unacknowledged message; connect again later, and send it again"

// closesAt reports whether the connection is closed in place of this acknowledgement, since the
// message was refused with code after it was routed. The client sends it again.
func (c *Conn) closesAt(slot *AckSlot, code packets.ReasonCode) bool {
	switch {
	case !code.IsError() || slot.Pending == nil:
		return false
	case c.version < packets.V5 || slot.Pending.silent:
		return true
	case c.takesRefusalCodes(): // some subscribers may have a QoS 2 message
		return slot.Type == packets.TypePubRec && code == errCannotStore.ReasonCode
	}
	// Any other code is the decision of a Handler.
	return code == errCannotStore.ReasonCode || code == packets.ServerUnavailable ||
		code == packets.ServerShuttingDown || code == packets.ServerBusy ||
		code == packets.QuotaExceeded && !slot.isHandled
}

// appendRefusal appends an acknowledgement with a Reason String, or without it if the packet
// would be too large for the client. The caller holds c.mu.
func (c *Conn) appendRefusal(slot *AckSlot) {
	var p packets.Packet
	props := packets.Properties{ReasonString: packets.Some(slot.reason)}
	if slot.Type == packets.TypePubAck {
		p = &packets.PubAck{PacketID: slot.ID, ReasonCode: slot.code, Properties: props}
	} else {
		p = &packets.PubRec{PacketID: slot.ID, ReasonCode: slot.code, Properties: props}
	}
	b, err := c.encodeResponse(p)
	if err != nil {
		c.closeUnsendable(err)
		return
	}
	c.out.Append(b)
}

// ackPublish queues the acknowledgement of a PUBLISH that was routed. It is sent when a is
// complete, or at once if a is nil.
func (c *Conn) ackPublish(batch *Batch, slot AckSlot, a *ack.Pending) {
	s := c.s
	if a == nil {
		s.lock()
		if s.serves(c) {
			c.queueAcks(batch, []AckSlot{slot})
		}
		s.unlock()
		return
	}
	answer := publishAckOf(a)
	p := &answer.pending
	slot.Pending = p
	answer.s, answer.slot = s, slot
	s.lock()
	switch {
	case batch.routed.reserves:
		s.queue.ReserveID(slot.ID, p)
		d := batch.routed.durability
		slot := slot
		a.OnDone(func(code packets.ReasonCode) { s.finishRouted(slot, d, code) })
	case slot.Type == packets.TypePubRec:
		s.queue.SetToken(slot.ID, p)
	}
	if s.serves(c) {
		c.queueAck(slot)
		if code := a.Result(); code != codeTryAgain { // recordResult handles that
			c.refused(&slot, code)
		}
	}
	s.unlock()
	a.Finish(packets.Success)
}

// resolve completes the pending acknowledgement of slot and sends it on the present connection of
// the session.
func (s *Session) resolve(slot AckSlot, code packets.ReasonCode) {
	s.resolving(func() { s.recordResult(slot, code) })
}

// resolveAll is resolve for several pending acknowledgements that are complete.
func (s *Session) resolveAll(list []*ack.Pending) {
	s.resolving(func() {
		for _, a := range list {
			s.recordResult(publishAckOf(a).slot, a.Result())
		}
	})
}

// resolving calls record with s.mu held, and then sends the acknowledgements that are ready.
func (s *Session) resolving(record func()) { s.resolvingWith(record, s.b.toFlush.Add) }

// resolvingWith is resolving with another way to flush the connection.
func (s *Session) resolvingWith(record func(), flush func(*Conn)) {
	s.lock()
	if !s.isValid() { // the client sends the message again to the session's next owner node
		s.unlock()
		return
	}
	record()
	c := s.conn
	first := false
	if c != nil {
		c.mu.Lock()
		c.releaseAcks()
		first = c.markDirty()
		c.mu.Unlock()
	}
	s.unlock()
	if first {
		flush(c)
	}
	if c != nil {
		c.wakeReader()
	}
}

// recordResult records the result of the message that slot acknowledges. The caller holds s.mu.
func (s *Session) recordResult(slot AckSlot, code packets.ReasonCode) {
	if code == codeTryAgain {
		code = packets.ServerBusy
		slot.Pending.silent = true
	}
	slot.Pending.done = true
	slot.Pending.code = code
	if code == errCannotStore.ReasonCode {
		if w := s.b.journal.KVWriter(); w != nil && w.OutOfSpace() {
			slot.Pending.silent = true
		}
	}
	if slot.Type == packets.TypePubRec {
		s.recordQoS2Result(slot.Pending, slot, code)
	}
	if s.conn != nil {
		s.conn.refused(&slot, code)
	}
}

// recordQoS2Result records the result of a QoS 2 message. If the message could not be stored,
// subscribers may already have got it, so the client gets no answer. The caller holds s.mu.
func (s *Session) recordQoS2Result(p *ackResult, slot AckSlot, code packets.ReasonCode) {
	if token, _ := s.queue.Pending(slot.ID); token != any(p) {
		return // the client has sent the message again or has released it
	}
	switch {
	case !code.IsError():
		s.queue.SetToken(slot.ID, nil)
		return
	case code == errCannotStore.ReasonCode && s.isPersistent() &&
		s.b.journal.AcksWhenStored(s, slot):
		return
	}
	s.queue.Release(slot.ID)
}

// repeatPubRec answers a QoS 2 PUBLISH that the client sends again. The caller holds s.mu.
func (c *Conn) repeatPubRec(id uint16, token any) {
	slot := AckSlot{ID: id, Type: packets.TypePubRec}
	if p, ok := token.(*ackResult); ok {
		c.mu.Lock()
		queued := c.acks.has(p)
		c.mu.Unlock()
		if queued {
			return
		}
		slot.Pending = p
	}
	c.queueAck(slot)
	if slot.Pending != nil && c.b.journal.steps().HasSequences() {
		// The message belongs to an earlier publish sequence, and may be refused when this one is
		// not.
		c.fenceUntilAllAcked()
	}
}

// awaitAcks stops reading while more acknowledgements are pending than the Receive Maximum
// allows. This limits clients that do not know the Receive Maximum or ignore it, and clients that
// send superfluous PUBRECs.
func (c *Conn) awaitAcks() {
	for {
		c.mu.Lock()
		waiting := max(len(c.acks.waiting()), len(c.pubRels.all()))
		broken := c.broken
		c.mu.Unlock()

		most := int(c.limits.ReceiveMaximum)
		if waiting <= most || broken || c.closing.Load() != nil ||
			waiting <= overfullAckFactor*most && c.isOverfull() {
			return
		}
		<-c.woken() // kick wakes it as well
	}
}

// lastAcksTimeout is how long the broker waits for acknowledgements before it closes a connection
// because of a packet. Without them, the client would send accepted messages again together with
// that packet, and their subscribers would get them on each attempt.
const lastAcksTimeout = 2 * time.Second

// leaveAcksTimeout is the closeReason.ackTimeout of a stop, a drain and a rebalance.
const leaveAcksTimeout = 5 * time.Second

// finishAcks waits for the pending acknowledgements before the connection ends. It does not wait if
// the connection was kicked, except for a refused message or with an ackTimeout.
func (c *Conn) finishAcks(timeout time.Duration) {
	if why := c.closing.Load(); why != nil && why.ackTimeout > 0 {
		timeout = why.ackTimeout
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	for {
		c.mu.Lock()
		waiting := len(c.acks.waiting()) > 0 && !c.broken
		c.mu.Unlock()
		why := c.closing.Load()
		if !waiting || why != nil && why.reason != reasonInDoubt && why.ackTimeout == 0 {
			return
		}
		select {
		case <-c.woken():
		case <-timer.C:
			return
		}
	}
}

// dropAcks deletes the pending acknowledgements when the connection ends.
func (c *Conn) dropAcks() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acks = ackQueue{}
	c.pubRels.release()
}

// publishAck is the acknowledgement of a PUBLISH, together with the ack.Pending that it waits for,
// so that most messages need one allocation for both.
type publishAck struct {
	wait    ack.Pending
	s       *Session
	slot    AckSlot
	pending ackResult
}

func (p *publishAck) Complete(code packets.ReasonCode) { p.s.resolve(p.slot, code) }

// publishAckOf returns the acknowledgement that waits for a, or nil if a function waits for it.
func publishAckOf(a *ack.Pending) *publishAck {
	p, _ := a.Receiver().(*publishAck)
	return p
}

// FinishAllAcks calls Finish for each element of list, in order. A batch has many consecutive
// messages of one publisher, whose session is locked once for all of them. FinishAllAcks changes
// list.
func FinishAllAcks(list []*ack.Pending, code packets.ReasonCode) {
	var s *Session
	var run []*ack.Pending // complete, all of s; it uses the memory of list
	end := func() {
		if len(run) > 0 {
			s.resolveAll(run)
			run = nil
		}
	}
	for i, a := range list {
		if !a.Decrement(code) {
			continue
		}
		p := publishAckOf(a)
		if p == nil {
			end()
			a.Deliver()
			continue
		}
		if p.s != s {
			end()
		}
		if run == nil {
			s = p.s
			run = list[i:i]
		}
		run = append(run, a)
	}
	end()
}

// FinishAckNow is a.Finish for a caller that holds no lock and has nothing else to do. It writes
// the acknowledgement itself, which is cheaper than waking flushAcks for it.
func FinishAckNow(a *ack.Pending, code packets.ReasonCode) {
	if !a.Decrement(code) {
		return
	}
	if p := publishAckOf(a); p != nil {
		p.s.resolvingWith(func() { p.s.recordResult(p.slot, a.Result()) }, (*Conn).Flush)
		return
	}
	a.Deliver()
}

// ackQueue has the acknowledgements of one connection in the order of its packets. It is guarded by
// Conn.mu.
type ackQueue struct {
	slots []AckSlot // slots[:gone] have been sent
	gone  int
	// refusalTimer sets refusalDue; see delaysRefusal.
	refusalTimer *time.Timer
	refusalDue   bool
	withholds    bool  // see withholdRefusals
	held         int32 // see hold
}

func (q *ackQueue) push(slot AckSlot) { q.slots = append(q.slots, slot) }

func (q *ackQueue) waiting() []AckSlot { return q.slots[q.gone:] }

// has reports whether an acknowledgement waits for this answer.
func (q *ackQueue) has(p *ackResult) bool { return q.through(p) > 0 }

// through returns how many acknowledgements wait up to the last one with this answer, 0 if there is
// none.
func (q *ackQueue) through(p *ackResult) int {
	for i, slot := range slices.Backward(q.waiting()) {
		if slot.Pending == p {
			return i + 1
		}
	}
	return 0
}

// hold makes isHeld return true until the first n acknowledgements have been sent.
func (q *ackQueue) hold(n int) { q.held = max(q.held, int32(n)) } //nolint:gosec // see awaitAcks

func (q *ackQueue) isHeld() bool { return q.held > 0 }

// remove removes the first n acknowledgements. The others move to the front only if they are fewer
// than those that were sent, so that the cost does not depend on how many wait.
func (q *ackQueue) remove(n int) {
	q.gone += n
	q.held = max(0, q.held-int32(n)) //nolint:gosec // awaitAcks limits n
	rest := q.waiting()
	switch {
	case len(rest) == 0 && cap(q.slots) > 256:
		q.slots = nil
		q.gone = 0
	case len(rest) <= q.gone:
		n := copy(q.slots, rest)
		clear(q.slots[n:])
		q.slots = q.slots[:n]
		q.gone = 0
	}
}

const (
	// ackCheckInterval is the time between two looks at the oldest acknowledgement of each
	// connection. Looking costs the messages nothing, unlike a timer for each of them.
	ackCheckInterval = 2 * time.Second
	// slowAckChecks is after how many further looks it is logged, which is 10 to 12 s.
	slowAckChecks = 5
)

// watchAcks logs what a PUBLISH waits for if it gets no answer for long. It writes at most one line
// for each look.
func (b *Broker) watchAcks() {
	var checks map[*ackResult]int
	for syncx.Sleep(b.life, ackCheckInterval) {
		now := make(map[*ackResult]int)
		var slow []*Conn
		for _, c := range b.conns.all() {
			if p := c.oldestPendingAck(); p != nil {
				now[p] = checks[p] + 1
				if now[p] == slowAckChecks+1 {
					slow = append(slow, c)
				}
			}
		}
		checks = now
		if len(now) == 0 {
			continue
		}
		waits := b.waits()
		if len(slow) > 0 {
			b.log.Warn("a PUBLISH has got no answer for over 10 s", "client_id", slow[0].clientID,
				"clients", len(slow), "waits_for", waits)
		}
	}
}

// oldestPendingAck returns the result that the next acknowledgement waits for, or nil.
func (c *Conn) oldestPendingAck() *ackResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	if waiting := c.acks.waiting(); len(waiting) > 0 {
		return waiting[0].Pending
	}
	return nil
}

// waits describes what delays acknowledgements on this node.
func (b *Broker) waits() string {
	var list []string
	rest := "the store"
	if b.cluster != nil {
		list = b.cluster.node.Waits()
		rest = "the replicated log, the store, or a session that moves"
	}
	if b.heldBack.Held() > 0 {
		list = append(list, "subscribers whose queues are full (Limits.WhenFull, limits.when-full)")
	}
	return cmp.Or(strings.Join(list, "; "), rest)
}
