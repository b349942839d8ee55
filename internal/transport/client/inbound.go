package client

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// ack is an answer that is due.
type ack struct {
	id    uint16
	qos   packets.QoS
	ready bool
}

// isFull reports whether as many messages wait for their acknowledgement as the client takes. With
// MQTT 3.1.1, the broker does not know that limit, so the client must stop reading.
func (l *link) isFull() bool {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	return len(l.acks) >= int(l.c.cfg.ReceiveMaximum)
}

// awaitReceived waits until what Receive has is accepted, or else it could overtake itself
// when it is sent again.
func (c *Client) awaitReceived(ctx context.Context) error {
	c.mu.Lock()
	if c.receiving == 0 {
		c.mu.Unlock()
		return nil
	}
	idle := c.idle.Next()
	c.mu.Unlock()
	return syncx.Await(ctx, idle)
}

// received ends what Receive has started. The caller holds the lock.
func (c *Client) received() {
	c.receiving--
	if c.receiving == 0 {
		c.idle.WakeAll()
	}
}

// released answers a PUBREL with a PUBCOMP [MQTT-4.3.3-11].
func (l *link) released(id uint16) {
	c := l.c
	c.mu.Lock()
	defer c.mu.Unlock()
	code := packets.Success
	if !c.unreleased[id] && c.cfg.Version >= packets.V5 {
		code = packets.PacketIdentifierNotFound
	}
	delete(c.unreleased, id)
	l.appendAck(packets.TypePubComp, id, code)
	l.hasAnswers = true
}

// received passes a message from the broker to Config.Receive.
func (l *link) received(ctx context.Context, p *packets.Publish) {
	c := l.c
	if p.Retain {
		list := &p.Properties.UserProperties
		*list = session.LimitToUnseen(*list, l.firstUnacknowledged)
	}
	if p.QoS == 0 {
		c.cfg.Receive(ctx, p, func(error) {})
		return
	}
	a := &ack{id: p.PacketID, qos: p.QoS}
	c.mu.Lock()
	if l.refusal != nil {
		c.mu.Unlock()
		return
	}
	if p.QoS == 2 {
		if c.unreleased[p.PacketID] { // [MQTT-4.3.3-10]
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
	c.cfg.Receive(ctx, p, func(err error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.received()
		if err == nil {
			l.accepted(a)
		} else if l.refusal == nil {
			l.refusal = fmt.Errorf("a message cannot be taken: %w", err)
		}
		if l.refusal != nil {
			l.c.Wake()
		}
	})
}

// accepted acknowledges a message, in its turn. The caller holds c.mu.
func (l *link) accepted(a *ack) {
	if a.qos == 2 {
		l.c.unreleased[a.id] = true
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
		l.appendAck(t, a.id, packets.Success)
	}
	clear(l.acks[:n])
	l.acks = l.acks[n:]
	switch {
	case n == 0:
	case !l.hasInput:
		l.c.Wake()
	case wasEmpty: // otherwise the writer is woken already
		l.laterWake.Add(l.c.Wake)
	}
}
