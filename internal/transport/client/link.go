package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/packets"
)

// write writes the packets in l.out and messages of the session, and sends PINGREQs, until ctx
// ends.
func (l *link) write(ctx context.Context) {
	var tick <-chan time.Time
	if l.keepAlive > 0 {
		t := time.NewTicker(max(l.keepAlive/2, time.Millisecond))
		defer t.Stop()
		tick = t.C
	}
	batch := new(outbox.Batch)
	for {
		select {
		case <-l.wake:
		case <-tick:
			if !l.ping() {
				l.fail(errSilent)
				return
			}
		case <-ctx.Done():
			return
		}
		if err := l.writeAll(batch); err != nil {
			l.fail(err)
			return
		}
	}
}

// writeAll writes until nothing is left, or the connection must end.
func (l *link) writeAll(batch *outbox.Batch) error {
	for {
		refusal := l.finalRefusal() // first, so that the batch has the last acknowledgements
		downgraded, ok := l.take(batch)
		if !ok {
			return refusal
		}
		if err := l.wr.WriteAll(batch); err != nil {
			return err
		}
		batch.Release()
		l.written(downgraded)
		if refusal != nil {
			return refusal
		}
	}
}

// finalRefusal returns link.refusal once Config.Receive has answered all messages.
func (l *link) finalRefusal() error {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	if l.c.receiving > 0 {
		return nil
	}
	return l.refusal
}

var errSilent = errors.New("the broker has been silent for longer than the Keep Alive allows")

// ping appends a PINGREQ [MQTT-3.1.2-22]. It returns false if the broker has been silent for too
// long.
func (l *link) ping() bool {
	c := l.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(l.heard) > l.keepAlive*3/2+time.Second {
		return false
	}
	l.appendPing()
	return true
}

// appendPing appends a PINGREQ. The caller holds c.mu.
func (l *link) appendPing() {
	l.pings++
	l.out.Append([]byte{byte(packets.TypePingReq) << 4, 0})
}

// take moves the packets in l.out to batch. If there are none, it first gets messages from the
// session. downgraded is the number of messages of l.downgraded in batch.
func (l *link) take(batch *outbox.Batch) (downgraded int, ok bool) {
	c := l.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.link != l {
		return 0, false
	}
	if l.out.Len() == 0 {
		c.s.SendQueued(&l.out, time.Now().UnixNano())
	}
	if l.out.Len() == 0 {
		return 0, false
	}
	l.out.TakeInto(batch)
	return len(l.downgraded), true
}

// next waits for the next packet. body is valid until the next call.
func (l *link) next() (h packets.FixedHeader, body []byte, err error) {
	for {
		h, body, ok, err := l.rd.Next()
		if ok || err != nil {
			return h, body, err
		}
		l.rd.Release()
		l.c.mu.Lock()
		l.hasInput = false
		l.c.mu.Unlock()
		l.laterWake.Flush()
		if idle := l.c.cfg.Idle; idle != nil {
			idle()
		}
		if err := l.rd.Fill(); err != nil {
			return h, nil, err
		}
		l.c.mu.Lock()
		l.heard = time.Now()
		l.hasInput = true
		l.c.mu.Unlock()
	}
}

// read handles packets until the connection ends, and returns the reason.
func (l *link) read(ctx context.Context) error {
	for {
		h, body, err := l.next()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return errEnded
		}
		if err != nil {
			return err
		}
		if err := l.handle(h, body); err != nil {
			return err
		}
		if h.Type != packets.TypePublish || !l.isFull() {
			continue
		}
		if err := l.c.awaitReceived(ctx); err != nil {
			return err
		}
	}
}

// isFull reports whether as many messages wait for their acknowledgement as the client takes. With
// MQTT 3.1.1, the broker does not know that limit, so the client must stop reading.
func (l *link) isFull() bool {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return len(l.acks) >= int(l.c.cfg.ReceiveMaximum)
}

var errEnded = errors.New("the connection was ended")

func (l *link) handle(h packets.FixedHeader, body []byte) error {
	v := l.c.cfg.Version
	switch h.Type {
	case packets.TypePublish:
		var p packets.Publish
		if err := p.Decode(h, body, v); err != nil {
			return err
		}
		l.received(p.Clone())
		return nil
	case packets.TypePingResp:
		l.pingAnswered()
		return nil
	}
	p := packets.New(h.Type)
	if p == nil {
		return fmt.Errorf("the broker sends an unknown packet, %s", h.Type)
	}
	if err := p.Decode(h, body, v); err != nil {
		return err
	}
	switch p := p.(type) {
	case *packets.SubAck:
		l.ready <- refusedSubscription(p)
	case *packets.Disconnect:
		return &RefusedError{
			p.ReasonCode, reasonOf(&p.Properties),
			"the broker ends the connection",
		}
	case *packets.PubAck:
		l.answered(p.ReasonCode, func() { l.c.s.PubAck(p.PacketID, p.ReasonCode) })
	case *packets.PubRec:
		l.answered(p.ReasonCode, func() { l.pubRec(p.PacketID, p.ReasonCode) })
	case *packets.PubComp:
		l.answered(p.ReasonCode, func() {
			l.c.inSync = l.c.inSync || p.PacketID == math.MaxUint16 // the last one of releaseAll
			l.c.s.PubComp(p.PacketID)
		})
	case *packets.PubRel:
		l.released(p.PacketID)
	}
	return nil
}

const refusesSubscription = "the broker refuses subscription"

// IsRefusedSubscription reports whether a connection has ended because of a SUBACK.
func IsRefusedSubscription(err error) bool {
	e, ok := errors.AsType[*RefusedError](err)
	return ok && strings.HasPrefix(e.What, refusesSubscription)
}

func refusedSubscription(p *packets.SubAck) error {
	for i, code := range p.ReasonCodes {
		if code.IsError() {
			return &RefusedError{
				code, p.Properties.ReasonString.Or(""),
				fmt.Sprintf("%s %d", refusesSubscription, i+1),
			}
		}
	}
	return nil
}

// answered calls fn, which handles an acknowledgement, and then sends further messages if the
// session allows it.
func (l *link) answered(code packets.ReasonCode, fn func()) {
	c := l.c
	c.mu.Lock()
	defer c.unlock()
	if c.link == l {
		c.code = code
		fn()
		c.code = packets.Success
		c.s.SendQueued(&l.out, time.Now().UnixNano())
		l.sendAllUnsent()
	}
}

// pubRec handles a PUBREC. EMQX answers the repetition of a message that it has accepted with
// Packet Identifier in use, and still waits for the PUBREL. The caller holds c.mu.
func (l *link) pubRec(id uint16, code packets.ReasonCode) {
	if code == packets.PacketIdentifierInUse && l.repeated[id] {
		code = packets.Success
	}
	delete(l.repeated, id)
	l.c.s.PubRec(&l.out, id, code)
}

// released answers a PUBREL with a PUBCOMP [MQTT-4.3.3-11].
func (l *link) released(id uint16) {
	c := l.c
	c.mu.Lock()
	defer c.unlock()
	code := packets.Success
	known := c.s.Release(id)
	if !known && c.cfg.Version >= packets.V5 {
		code = packets.PacketIdentifierNotFound
	}
	l.out.Commit(packets.AppendAck(l.out.Reserve(8), packets.TypePubComp, c.cfg.Version, id, code))
}

// received passes a message from the broker to Config.Receive.
func (l *link) received(p *packets.Publish) {
	c := l.c
	if p.QoS == 0 {
		c.cfg.Receive(p, func(error) {})
		return
	}
	a := &ack{id: p.PacketID, qos: p.QoS}
	c.mu.Lock()
	if l.refusal != nil {
		c.mu.Unlock()
		return
	}
	if p.QoS == 2 {
		if _, duplicate := c.s.Pending(p.PacketID); duplicate { // [MQTT-4.3.3-10]
			a.ready = true
			l.acks = append(l.acks, a)
			l.releaseAcks()
			c.mu.Unlock()
			return
		}
	}
	l.acks = append(l.acks, a)
	c.receiving++
	c.mu.Unlock()
	c.cfg.Receive(p, func(err error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.received()
		if err == nil {
			l.accepted(a)
		} else if l.refusal == nil {
			l.refusal = fmt.Errorf("a message cannot be taken: %w", err)
		}
		if l.refusal != nil {
			l.wakeWriter()
		}
	})
}

// accepted acknowledges a message, in its turn. The caller holds c.mu.
func (l *link) accepted(a *ack) {
	if a.qos == 2 {
		l.c.s.Receive(a.id)
	}
	a.ready = true
	if l.c.link == l {
		l.releaseAcks()
	}
}

// releaseAcks sends the acknowledgements of accepted messages, up to the first message that is not
// accepted yet. The caller holds c.mu.
func (l *link) releaseAcks() {
	wasEmpty := l.out.Len() == 0
	n := 0
	for ; n < len(l.acks) && l.acks[n].ready; n++ {
		a := l.acks[n]
		t := packets.TypePubAck
		if a.qos == 2 {
			t = packets.TypePubRec
		}
		l.out.Commit(packets.AppendAck(l.out.Reserve(8), t, l.c.cfg.Version, a.id, packets.Success))
	}
	rest := l.acks[:copy(l.acks, l.acks[n:])]
	clear(l.acks[len(rest):])
	l.acks = rest
	switch {
	case n == 0:
	case !l.hasInput:
		l.wakeWriter()
	case wasEmpty: // otherwise the writer is woken already
		l.laterWake.Add(l.wakeWriter)
	}
}
