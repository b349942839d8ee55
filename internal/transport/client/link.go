package client

import (
	"context"
	"errors"
	"fmt"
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
		case <-l.c.wake:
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
		if !l.take(batch) {
			return refusal
		}
		if err := l.wr.WriteAll(batch); err != nil {
			return err
		}
		batch.Release()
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
	if time.Since(l.heard) > l.keepAlive*3/2+time.Second+l.window.uploadTime() {
		return false
	}
	l.appendPing(time.Time{})
	return true
}

// appendPing appends a PINGREQ, whose answer adapts the window unless now is zero. The caller holds
// c.mu.
func (l *link) appendPing(now time.Time) {
	l.out.Append([]byte{byte(packets.TypePingReq) << 4, 0})
	l.pings = append(l.pings, l.window.mark(l.position(), now))
}

// take moves all packets that can be sent to batch, and reports whether there were any.
func (l *link) take(batch *outbox.Batch) bool {
	c := l.c
	c.mu.Lock()
	defer c.unlock()
	if c.link != l {
		return false
	}
	l.fill()
	if l.out.Len() == 0 {
		return false
	}
	l.taken = l.position()
	l.out.TakeInto(batch)
	return true
}

// settle tells the owners of the messages that were answered, and then wakes the writer. The reader
// calls it once for all answers that have arrived together.
func (l *link) settle() {
	if !l.hasAnswers {
		return
	}
	l.hasAnswers = false
	l.c.mu.Lock()
	hasWork := l.isLimited || l.out.Len() > 0
	l.c.unlock()
	if hasWork {
		l.c.Wake()
	}
}

// next waits for the next packet. body is valid until the next call.
func (l *link) next() (h packets.FixedHeader, body []byte, err error) {
	for {
		h, body, ok, err := l.rd.Next()
		if ok || err != nil {
			return h, body, err
		}
		l.rd.Release()
		l.settle()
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
		if err := l.handle(ctx, h, body); err != nil {
			return err
		}
	}
}

var errEnded = errors.New("the connection was ended")

func (l *link) handle(ctx context.Context, h packets.FixedHeader, body []byte) error {
	v := l.c.cfg.Version
	switch h.Type {
	case packets.TypePublish:
		var p packets.Publish
		if err := p.Decode(h, body, v); err != nil {
			return err
		}
		l.settle() // Config.Receive may wait for space that the answered messages take
		// Only a message beyond the limit stops the reader, which also has to read the answers to
		// the client's own messages.
		if p.QoS > 0 && l.isFull() {
			if err := l.c.awaitReceived(ctx); err != nil {
				return err
			}
		}
		l.received(ctx, p.Clone())
		return nil
	case packets.TypePubAck:
		var p packets.PubAck
		if err := p.Decode(h, body, v); err != nil {
			return err
		}
		l.answered(h.Type, p.PacketID, p.ReasonCode)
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
		select {
		case l.ready <- refusedSubscription(p):
		default: // there was no SUBSCRIBE
		}
	case *packets.Disconnect:
		return &RefusedError{
			p.ReasonCode, reasonOf(&p.Properties),
			"the broker ends the connection",
		}
	case *packets.PingResp:
		l.answered(h.Type, 0, packets.Success)
	case *packets.PubRec:
		l.answered(h.Type, p.PacketID, p.ReasonCode)
	case *packets.PubComp:
		l.answered(h.Type, p.PacketID, p.ReasonCode)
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
