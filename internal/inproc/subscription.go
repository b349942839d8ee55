package inproc

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/errs"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/internal/syncx"
	"github.com/shoalmq/shoal/packets"
)

// lasting is a Subscription with a Name. It is the client of a persistent session whose ClientID
// is reserved for the broker. It gets messages by Take, and all other packets over a connection
// in memory (see lastingconn.go). A lasting has only one connection. When that ends, it gets no
// more messages, and unacknowledged ones go to the next Subscription with the same Name, here or
// on another node.
type Subscription struct {
	b    *engine.Broker
	id   string // ClientID
	opts engine.SubscribeOptions
	skip string // messages of this publisher are acknowledged and not returned; "" for none
	// follows is the epoch of the session's last claim when this node got its turn, 0 if there
	// was none; see turn.go.
	follows uint64

	nc net.Conn     // the client's end of the connection
	c  *engine.Conn // the broker's

	answers chan packets.Packet
	ended   chan struct{} // closed when the connection has ended

	delivered atomic.Uint64 // number of messages that Next has returned

	mu      sync.Mutex
	queue   []queued
	bytes   int   // cost of the unacknowledged messages, and of those of QoS 0 in the queue
	stalled bool  // the session has more messages than there is room for
	err     error // the error that Next returns after the end
	signal  chan struct{}
}

// delivery is a message that waits for the program's acknowledgement.
type Delivery struct {
	l    *Subscription
	id   uint16
	qos  packets.QoS
	cost int
	done atomic.Bool
}

// Room implements session.Taker.
func (l *Subscription) Room(e *core.Entry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	room := l.bytes == 0 || l.bytes+e.Msg.Cost() <= l.opts.BufferBytes
	if e.QoS == 0 {
		room = room && len(l.queue) < l.opts.Buffer
	}
	l.stalled = l.stalled || !room
	return room || l.err != nil
}

// Take implements session.Taker.
func (l *Subscription) Take(e *core.Entry, _ bool, now int64) {
	m := engine.MessageOf(e.Msg, now)
	m.QoS, m.Retain, m.Properties.SubscriptionIdentifiers = e.QoS, e.Retain, e.SubIDs
	cost := e.Msg.Cost()
	d := &Delivery{l: l, id: e.PacketID, qos: e.QoS, cost: cost}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return // the message stays in the session
	}
	l.queue = append(l.queue, queued{m, d})
	l.bytes += cost
	l.wake()
}

// wake wakes Next. The caller holds l.mu.
func (l *Subscription) wake() {
	syncx.Notify(l.signal)
}

// Next waits for the next message. The delivery is nil unless the caller must finish it.
func (l *Subscription) Next(ctx context.Context) (engine.Message, *Delivery, error) {
	for {
		q, ok, err := l.pop()
		switch {
		case err != nil:
			return engine.Message{}, nil, err
		case ok && l.skip != "" && q.message.Publisher == l.skip:
			q.delivery.Finish(packets.Success)
			continue
		case ok:
			if q.message.QoS == 0 || !l.opts.AcknowledgeByHand {
				q.delivery.Finish(packets.Success)
				q.delivery = nil
			}
			l.delivered.Add(1)
			return q.message, q.delivery, nil
		}
		select {
		case <-l.signal:
		case <-ctx.Done():
			return engine.Message{}, nil, ctx.Err()
		}
	}
}

// queued is a message that waits for Next.
type queued struct {
	message  engine.Message
	delivery *Delivery
}

func (l *Subscription) pop() (m queued, ok bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return m, false, l.err
	}
	if len(l.queue) == 0 {
		return m, false, nil
	}
	m = l.queue[0]
	l.queue[0] = queued{}
	l.queue = l.queue[1:]
	return m, true, nil
}

// finish acknowledges a message, or refuses it if code is 0x80 or more. Then the session can send
// more messages. If the session has another connection by now, or none, finish has no effect.
func (d *Delivery) Finish(code packets.ReasonCode) {
	if d.done.Swap(true) {
		return
	}
	l := d.l
	l.mu.Lock()
	l.bytes -= d.cost
	stalled := l.stalled
	l.stalled = false
	l.mu.Unlock()
	if d.qos == 0 && !stalled {
		return
	}
	l.c.Acknowledge(d.qos, d.id, code)
}

// end makes Next return err from now on, unless it already returns another error.
func (l *Subscription) end(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err == nil {
		l.err, l.queue = err, nil
		l.wake()
	}
}

// close ends the connection, and also the session if remove is set.
func (l *Subscription) close(remove bool) {
	l.end(errs.ErrClosed)
	d := packets.Disconnect{}
	if remove {
		d.Properties.SessionExpiryInterval = packets.Some(uint32(0))
	}
	_ = l.send(&d) // an error means that it has ended already
	timer := time.NewTimer(engine.CloseTimeout)
	defer timer.Stop()
	select {
	case <-l.ended:
	case <-timer.C:
		l.c.Abort()
		_ = l.nc.Close()
		<-l.ended
	}
}

// Close ends the subscription and keeps its session.
func (l *Subscription) Close() error {
	l.close(false)
	return nil
}

// Remove ends the subscription and deletes its session.
func (l *Subscription) Remove() { l.close(true) }

// ClientID returns the ClientID of the session.
func (l *Subscription) ClientID() string { return l.id }

// Delivered returns the number of messages that Next has returned.
func (l *Subscription) Delivered() uint64 { return l.delivered.Load() }
