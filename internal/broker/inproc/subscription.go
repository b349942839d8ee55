package inproc

import (
	"cmp"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Subscription is a subscription of the program that has a Name. It is the client of a persistent
// session whose ClientID is reserved for the broker. It gets messages by Take, and all other
// packets over a connection in memory (see conn.go).
//
// A Subscription has only one connection. When that ends, it gets no more messages, and
// unacknowledged ones go to the next Subscription with the same Name, here or on another node.
type Subscription struct {
	b    *engine.Broker
	id   string // ClientID
	opts Options
	// follows is the epoch of the session's last claim when this node won the election, 0 if there
	// was none; see election.go.
	follows uint64

	isLeftover bool           // another Subscription empties this one; see leftover.go
	draining   sync.WaitGroup // of the goroutine that empties other sessions

	nc net.Conn     // the client's end of the connection
	c  *engine.Conn // the broker's

	answers chan packets.Packet
	ended   chan struct{} // closed when the connection has ended

	delivered   atomic.Uint64 // see Delivered
	deliveredAt atomic.Int64

	mu      sync.Mutex
	queue   []queued
	offered []queued // see Offer
	bytes   int      // cost of the unacknowledged messages, and of those of QoS 0 in the queue
	stalled bool     // the session has more messages than there is room for
	err     error    // the error that Next returns after the end
	signal  chan struct{}
}

// Delivery is a message that waits for the program's acknowledgement.
type Delivery struct {
	Stamp
	Forwarded bool // the message has come in an envelope
	// Source is nil for a message of the session; see Offer.
	Source Source

	sub  *Subscription // nil if the session is on another node
	id   uint16
	qos  packets.QoS
	cost int
	done atomic.Bool

	answered atomic.Bool // by Acknowledge or Refuse
	held     atomic.Bool
	holds    atomic.Int32 // Acknowledge releases one more than there are, which ends the delivery
}

// Finished returns the Delivery of a message for which no acknowledgement has an effect.
func Finished(stamp Stamp) *Delivery {
	d := &Delivery{Stamp: stamp}
	d.done.Store(true)
	return d
}

// Source has a message that is not in the session.
type Source interface {
	// Finished is called when the program has acknowledged or refused it. It must not block.
	Finished(refused bool)
}

// Offer makes Next return a message before those of the session. The caller limits their number.
func (s *Subscription) Offer(m engine.Message, stamp Stamp, forwarded bool, source Source) {
	d := &Delivery{Stamp: stamp, Forwarded: forwarded, Source: source, sub: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.offered = append(s.offered, queued{m, d})
		s.wake()
	}
}

// Room implements session.Taker.
func (s *Subscription) Room(e *core.Entry) bool {
	if s.opts.Idle {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	room := s.bytes == 0 || s.bytes+e.Msg.Cost() <= s.opts.BufferBytes
	if e.QoS == 0 {
		room = room && len(s.queue) < s.opts.Buffer
	}
	s.stalled = s.stalled || !room
	return room || s.err != nil
}

// Take implements session.Taker.
func (s *Subscription) Take(e *core.Entry, _ bool, now int64) {
	m := engine.MessageOf(e.Msg, now)
	m.QoS = e.QoS
	m.Retain = e.Retain
	m.Properties.SubscriptionIdentifiers = e.SubIDs
	cost := e.Msg.Cost()
	d := &Delivery{sub: s, id: e.PacketID, qos: e.QoS, cost: cost}
	d.Stamp = Stamp{ID: e.Msg.ID, Arrived: cmp.Or(e.Msg.ArrivedAt(), now)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return // the message stays in the session
	}
	s.queue = append(s.queue, queued{m, d})
	s.bytes += cost
	s.wake()
}

// wake wakes Next. The caller holds s.mu.
func (s *Subscription) wake() {
	syncx.Notify(s.signal)
}

// Next waits for the next message. The delivery is nil without AcknowledgeByHand.
func (s *Subscription) Next(ctx context.Context) (engine.Message, *Delivery, error) {
	for {
		if err := s.awaitServing(ctx); err != nil {
			return engine.Message{}, nil, err
		}
		q, ok, err := s.pop()
		switch {
		case err != nil:
			return engine.Message{}, nil, err
		case ok && q.delivery.Source != nil:
			return q.message, q.delivery, nil
		case ok && s.opts.Skip != "" && q.message.Publisher == s.opts.Skip:
			q.delivery.Finish(packets.Success)
			continue
		case ok && q.message.TopicName == s.opts.Inbox && !unwrap(&q.message, q.delivery):
			q.delivery.Finish(packets.PayloadFormatInvalid)
			continue
		case ok:
			if q.message.QoS == 0 || !s.opts.AcknowledgeByHand {
				q.delivery.Finish(packets.Success)
			}
			if !s.opts.AcknowledgeByHand {
				q.delivery = nil
			}
			return q.message, q.delivery, nil
		}
		select {
		case <-s.signal:
		case <-ctx.Done():
			return engine.Message{}, nil, ctx.Err()
		}
	}
}

// awaitServing returns nil when this node serves, or the subscription has ended. Until then the
// messages in the buffer must wait, because another node may be getting them too.
func (s *Subscription) awaitServing(ctx context.Context) error {
	for !s.b.Serving() {
		changed := s.b.Cluster().Changed()
		if s.b.Serving() || s.HasEnded() {
			break
		}
		select {
		case <-changed:
		case <-s.signal:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// queued is a message that waits for Next.
type queued struct {
	message  engine.Message
	delivery *Delivery
}

func (s *Subscription) pop() (m queued, ok bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return m, false, s.err
	}
	from := &s.queue
	if len(s.offered) > 0 {
		from = &s.offered
	}
	if len(*from) == 0 {
		return m, false, nil
	}
	m = (*from)[0]
	(*from)[0] = queued{}
	*from = (*from)[1:]
	return m, true, nil
}

// IsFrom reports whether the message has come from a subscription.
func (d *Delivery) IsFrom(s *Subscription) bool { return d.sub == s }

// Acknowledge finishes a delivery for the program, as soon as nothing holds it.
func (d *Delivery) Acknowledge() {
	if d.answered.Swap(true) {
		return
	}
	if d.sub != nil && !d.held.Load() {
		d.sub.delivered.Add(1)
		d.sub.deliveredAt.Store(d.sub.b.Nano())
	}
	d.Release()
}

// Refuse finishes a delivery that the program cannot handle.
func (d *Delivery) Refuse() {
	if !d.answered.Swap(true) {
		d.Finish(packets.ImplementationSpecificError)
	}
}

// Hold delays the effect of Acknowledge until Release. The message does not count as delivered.
func (d *Delivery) Hold() {
	d.held.Store(true)
	d.holds.Add(1)
}

// Release ends a Hold.
func (d *Delivery) Release() {
	if d.holds.Add(-1) < 0 {
		d.Finish(packets.Success)
	}
}

// Finish acknowledges a message, or refuses it if code is 0x80 or more. Then the session can send
// more messages. If the session has another connection by now, or none, Finish has no effect.
func (d *Delivery) Finish(code packets.ReasonCode) {
	if d.done.Swap(true) {
		return
	}
	if d.Source != nil {
		d.Source.Finished(code.IsError())
		return
	}
	s := d.sub
	s.mu.Lock()
	s.bytes -= d.cost
	stalled := s.stalled
	s.stalled = false
	s.mu.Unlock()
	if d.qos == 0 && !stalled {
		return
	}
	s.c.Acknowledge(d.qos, d.id, code)
}

// Fail makes Next return err from now on. The program then closes the subscription.
func (s *Subscription) Fail(err error) { s.end(err) }

// end makes Next return err from now on, unless it already returns another error.
func (s *Subscription) end(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.err = err
		s.queue = nil
		s.offered = nil
		s.wake()
	}
}

// close ends the connection, and also the session if remove is set.
func (s *Subscription) close(remove bool) {
	s.end(errs.ErrClosed)
	d := packets.Disconnect{}
	if remove {
		d.Properties.SessionExpiryInterval = packets.Some(uint32(0))
	}
	_ = s.send(&d) // an error means that it has ended already
	timer := time.NewTimer(engine.CloseTimeout)
	defer timer.Stop()
	select {
	case <-s.ended:
	case <-timer.C:
		s.c.Abort()
		_ = s.nc.Close()
		<-s.ended
	}
	s.draining.Wait()
}

// Close ends the subscription and keeps its session.
func (s *Subscription) Close() error {
	s.close(false)
	return nil
}

// Remove ends the subscription and deletes its session.
func (s *Subscription) Remove() { s.close(true) }

// ClientID returns the ClientID of the session.
func (s *Subscription) ClientID() string { return s.id }

// Ended returns a channel that is closed when the connection has ended.
func (s *Subscription) Ended() <-chan struct{} { return s.ended }

// HasEnded reports whether Next returns an error from now on.
func (s *Subscription) HasEnded() bool { return s.endedBy(nil) != nil }

// DeliveredAt returns when Delivered has last grown, in Unix nanoseconds, or 0.
func (s *Subscription) DeliveredAt() int64 { return s.deliveredAt.Load() }

// Delivered returns the number of messages that the program has acknowledged without a Hold.
func (s *Subscription) Delivered() uint64 { return s.delivered.Load() }
