package engine

import (
	"errors"
	"runtime"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/transport/poll"
	"github.com/shoalmq/shoal/packets"
)

// A goroutine that appends to a connection's outbox must flush it, after all packets of its batch.
// Flush writes as much as the socket accepts without blocking. For the rest, it starts a goroutine
// that waits for the client and ends when the outbox is empty. So only slow clients have such a
// goroutine.

// appendPacket appends a packet that is not performance-critical, adapted to the client's limits
// (see encodeResponse).
func (c *Conn) appendPacket(p packets.Packet) {
	b, err := c.encodeResponse(p)
	if err != nil {
		c.closeUnsendable(err)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.Append(b)
}

// closeUnsendable ends the connection because the client must get a packet that cannot be sent.
func (c *Conn) closeUnsendable(err error) {
	if errors.Is(err, errTooLarge) {
		c.kick(closeReason{code: errTooLarge.ReasonCode, reason: errTooLarge.Reason})
		return
	}
	c.b.log.Error("a packet could not be encoded", "client_id", c.clientID, "error", err)
}

func (b *Broker) writeBatch() *outbox.Batch {
	if t, ok := b.writeBatches.Get().(*outbox.Batch); ok {
		return t
	}
	return new(outbox.Batch)
}

// Flush writes the outbox without waiting. It may be called on any goroutine, without locks.
func (c *Conn) Flush() {
	c.mu.Lock()
	c.dirty = false
	if c.sendDue.Load() {
		c.mu.Unlock()
		c.s.lock()
		c.s.sendQueuedNow(c.b.Nano())
		c.s.unlock()
		c.mu.Lock()
	}
	if c.out.Refused() {
		c.closeUnsendable(errTooLarge)
	}
	if c.writing || c.broken || c.out.Len() == 0 {
		c.mu.Unlock()
		return
	}
	c.writing = true
	batch := c.b.writeBatch()
	// Packets that are appended meanwhile are written here as well, but only a few times, because
	// this goroutine has other connections to flush.
	for range 4 {
		c.takeOut(batch)
		stalled := c.stalled
		c.mu.Unlock()
		if stalled {
			c.sendQueuedIfStalled()
		}
		all, err := c.wr.Try(batch)
		if err != nil {
			c.endWrite(batch, err)
			return
		}
		if !all {
			c.startWriter(batch)
			return
		}
		batch.Release()
		c.mu.Lock()
		if c.stalled {
			c.mu.Unlock()
			c.sendQueuedIfStalled()
			c.mu.Lock()
		}
		if c.out.Len() == 0 {
			c.writing = false
			c.wakeIdle()
			c.mu.Unlock()
			c.b.writeBatches.Put(batch)
			return
		}
	}
	c.mu.Unlock()
	c.startWriter(batch)
}

// sendQueuedNow calls sendNow if sendQueuedSoon was called. The caller holds s.mu.
func (s *Session) sendQueuedNow(now int64) {
	if c := s.conn; c != nil && c.sendDue.Load() {
		c.sendDue.Store(false)
		s.mark(entriesChanged) // unlock has left them out
		s.sendNow(now)
	}
}

// sendQueuedSoon makes the next Flush call sendNow, once for all messages and acknowledgements
// that have arrived together. The caller holds s.mu.
func (s *Session) sendQueuedSoon(batch *Batch) {
	c := s.conn
	if c == nil || c.sendDue.Load() {
		return
	}
	c.sendDue.Store(true)
	batch.markDirty(c)
}

// recentWrite is the last flush of a connection for another client's packets: the time, and the
// number of that client's session.
type recentWrite struct {
	publisher uint64
	at        int64
}

// coalesceWindow is the time between writes of different publishers below which their messages are
// combined into one write.
const coalesceWindow = int64(250 * time.Microsecond)

// flushFor flushes the connection after the packets of batch. If several publishers write to it at
// nearly the same time, it is flushed later, after the readers that are ready to run. So one write
// has the messages of all of them. Until then the connection is marked dirty, and nobody else
// flushes it.
func (c *Conn) flushFor(batch *Batch) {
	from := batch.publisher()
	if from == 0 || batch.conn == c || !c.isWrittenByMany(recentWrite{from, batch.nano}) {
		c.Flush()
		return
	}
	c.b.wg.Add()
	if batch.conn != nil {
		if p, ok := batch.conn.nc.(poll.Conn); ok {
			p.Later((*laterFlush)(c))
			return
		}
	}
	go func() {
		runtime.Gosched()
		(*laterFlush)(c).Ready()
	}()
}

// laterFlush is a connection that flushFor has left dirty.
type laterFlush Conn

// Ready implements poll.Handler.
func (f *laterFlush) Ready() bool {
	defer f.b.wg.Done()
	(*Conn)(f).Flush()
	return false
}

// isWrittenByMany reports whether another publisher has just written to the connection.
func (c *Conn) isWrittenByMany(w recentWrite) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.writes
	c.writes = w
	return last.publisher != w.publisher && w.at-last.at < coalesceWindow
}

// startWriter starts a goroutine that writes the rest. The caller has set writing and holds no
// lock.
func (c *Conn) startWriter(batch *outbox.Batch) {
	c.b.wg.Add()
	go func() {
		defer c.b.wg.Done()
		c.write(batch)
	}()
}

// write writes batch and everything that is appended meanwhile. It waits for the client.
func (c *Conn) write(batch *outbox.Batch) {
	c.mu.Lock()
	c.link.Waits()
	c.mu.Unlock()
	for {
		began := time.Now()
		size := int32(min(batch.Traffic.Bytes, 1<<30))
		c.buffered.Add(size)
		err := c.wr.WriteAll(batch)
		c.buffered.Add(-size)
		if err != nil {
			c.endWrite(batch, err)
			return
		}
		c.mu.Lock()
		c.link.Wrote(int(batch.Traffic.Bytes), time.Since(began))
		c.mu.Unlock()
		batch.Release()
		c.sendQueuedIfStalled()
		c.mu.Lock()
		if c.out.Len() == 0 || c.broken {
			c.writing = false
			c.wakeIdle()
			c.mu.Unlock()
			c.b.writeBatches.Put(batch)
			return
		}
		c.takeOut(batch)
		c.mu.Unlock()
		c.sendQueuedIfStalled() // QoS 0 messages may have filled the outbox, which has room now
	}
}

// takeOut moves the contents of the outbox into batch. The caller holds c.mu.
func (c *Conn) takeOut(batch *outbox.Batch) {
	c.timeWritten()
	c.out.TakeInto(batch)
	c.b.counters.Out.Add(&batch.Traffic)
	c.sending(batch)
}

// endWrite ends the connection after a failed write, because a part of a packet may have been
// sent.
func (c *Conn) endWrite(batch *outbox.Batch, err error) {
	batch.Release()
	c.b.writeBatches.Put(batch)
	c.mu.Lock()
	c.broken, c.writing = true, false
	c.out.Reset()
	c.wakeIdle()
	c.mu.Unlock()
	c.closeUnwritable(err)
}

const (
	// burstStep is how much of Limits.BurstBytes a connection takes at a time.
	burstStep = 1 << 20
	// burstsAtOnce is how many times BurstBytes all connections may take together.
	burstsAtOnce = 8
)

// hasRoomForQoS0 reports whether a QoS 0 message may join the bytes that wait for the client. A
// client that keeps reading may exceed QoS0Bytes until its outbox is empty again. The caller holds
// c.mu.
func (c *Conn) hasRoomForQoS0(waiting int) bool {
	l := c.limits
	missing := waiting - l.QoS0Bytes - c.burst
	if missing < 0 {
		return true
	}
	more := min(missing+burstStep, l.BurstBytes-c.burst)
	if more <= missing || l.QoS0Bytes < limits.DefaultQoS0Bytes || c.wr.BlockedFor(pace.Stalled) {
		return false
	}
	if c.b.qos0Burst.Add(int64(more))/burstsAtOnce > int64(l.BurstBytes) {
		c.b.qos0Burst.Add(-int64(more))
		return false
	}
	c.burst += more
	return true
}

// endBurst returns what hasRoomForQoS0 has taken. The caller holds c.mu.
func (c *Conn) endBurst() {
	if c.burst > 0 {
		c.b.qos0Burst.Add(-int64(c.burst))
		c.burst = 0
	}
}

// wakeIdle tells writeOut that no goroutine is writing. The caller holds c.mu.
func (c *Conn) wakeIdle() {
	c.endBurst()
	if w := c.waiters.Load(); w != nil && w.idle != nil {
		close(w.idle)
		w.idle = nil
	}
}

// sendQueuedIfStalled lets the session send more messages after the outbox has been emptied.
func (c *Conn) sendQueuedIfStalled() {
	c.mu.Lock()
	stalled := c.stalled
	c.mu.Unlock()
	if !stalled || c.s == nil {
		return
	}
	c.s.lock()
	defer c.s.unlock()
	if c.s.conn == c {
		c.s.sendNow(c.b.Nano())
	}
}

// writeOut writes the outbox, and waits for the client for at most limit. It is called on the
// connection's goroutine when the connection ends.
func (c *Conn) writeOut(limit time.Duration) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	c.wr.Finish(time.Now().Add(limit)) // also for a write in progress
	for {
		c.mu.Lock()
		if c.broken || (!c.writing && c.out.Len() == 0) {
			c.mu.Unlock()
			return
		}
		if !c.writing {
			c.writing = true
			batch := c.b.writeBatch()
			c.takeOut(batch)
			c.mu.Unlock()
			c.write(batch)
			continue
		}
		w := c.ensureWaiters()
		if w.idle == nil {
			w.idle = make(chan struct{})
		}
		idle := w.idle
		c.mu.Unlock()
		select {
		case <-idle:
		case <-timer.C:
			return
		}
	}
}

func (c *Conn) hasOutput() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.Len() > 0 || c.writing
}

// discard makes the outbox accept nothing more.
func (c *Conn) discard() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.broken = true
	if !c.writing {
		c.out.Reset()
		c.endBurst()
	}
}

// markDirty marks the connection as dirty. It returns true if the caller must flush it. The caller
// holds c.mu.
func (c *Conn) markDirty() bool {
	first := !c.dirty
	c.dirty = true
	return first
}

// flushAcks writes acknowledgements that become ready on another goroutine than that of their
// connection. One event often completes many messages. One goroutine writes all of them, so that
// the acknowledgements for a connection are sent in one write. It runs until the broker stops.
// Remaining acknowledgements are written when their connections end.
func (b *Broker) flushAcks() {
	for b.toFlush.Wait(b.life) {
		runtime.Gosched() // more acknowledgements may become ready for the same connections
		for _, c := range b.toFlush.Take() {
			c.Flush()
		}
	}
}

// Answers to clients contain reason codes and texts from authenticators, interceptors and stores.
// The functions here adapt them to the packet, so that every answer can be sent.

// encodeResponse encodes a packet, and replaces reason codes that its type must not have. If the
// packet is larger than the client accepts [MQTT-3.1.2-24] [MQTT-3.2.2-19], or a text cannot be
// encoded, encodeResponse leaves out optional properties. It fails if the packet is still too
// large.
func (c *Conn) encodeResponse(p packets.Packet) ([]byte, error) {
	var reason *packets.Optional[string]
	var others []*packets.Optional[string]
	switch p := p.(type) {
	case *packets.ConnAck:
		p.ReasonCode = errs.AllowedCode(p.ReasonCode, p.Type())
		reason = &p.Properties.ReasonString
		others = []*packets.Optional[string]{
			&p.Properties.ServerReference,
			&p.Properties.ResponseInformation,
		}
	case *packets.PubAck:
		reason = &p.Properties.ReasonString
	case *packets.PubRec:
		reason = &p.Properties.ReasonString
	case *packets.SubAck:
		errs.AllowCodes(p.ReasonCodes, p.Type())
		reason = &p.Properties.ReasonString
	case *packets.UnsubAck:
		errs.AllowCodes(p.ReasonCodes, p.Type())
		reason = &p.Properties.ReasonString
	case *packets.Disconnect:
		p.ReasonCode = errs.AllowedCode(p.ReasonCode, p.Type())
		reason = &p.Properties.ReasonString
		others = []*packets.Optional[string]{&p.Properties.ServerReference}
	}
	b, err := c.encode(p)
	if reason != nil && reason.Set && err != nil {
		*reason = packets.Optional[string]{}
		b, err = c.encode(p)
	}
	if err != nil && len(others) > 0 {
		if !errors.Is(err, errTooLarge) {
			c.logger().Error("a text for a client cannot be encoded and is left out",
				"packet", p.Type().String(), "error", err)
		}
		for _, text := range others {
			*text = packets.Optional[string]{}
		}
		b, err = c.encode(p)
	}
	return b, err
}

// encode encodes a packet. It fails if the packet is larger than the client accepts.
func (c *Conn) encode(p packets.Packet) ([]byte, error) {
	b, err := packets.Append(nil, p, c.version)
	if err == nil && c.out.Max > 0 && int64(len(b)) > int64(c.out.Max) {
		return nil, errTooLarge
	}
	return b, err
}

// errTooLarge ends a connection whose client must get a packet that is larger than it accepts.
var errTooLarge = &errs.Error{
	ReasonCode: packets.PacketTooLarge,
	Reason:     "an answer is larger than the Maximum Packet Size of the client",
}
