package inproc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Subscription is a subscription of the application that has a Name. It is the client of a
// persistent session whose ClientID is reserved for the broker. It gets messages by Take, and all
// other packets over a connection in memory (see conn.go).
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

	main    atomic.Pointer[Subscription] // nil unless this is a further queue; see queues.go
	retired []string                     // the names of the queues that are emptied first

	nc net.Conn     // the client's end of the connection
	c  *engine.Conn // the broker's

	filters atomic.Pointer[[]string] // of the last SetFilters, sorted; nil if they are unknown

	answers chan packets.Packet
	ended   chan struct{} // closed when the connection has ended

	delivered   atomic.Uint64 // see Delivered
	deliveredAt atomic.Int64

	mu      sync.Mutex
	queue   chain[Item, *Item]
	offered chain[Item, *Item] // see Offer
	bytes   int                // cost of the unacknowledged messages, and of queued ones of QoS 0
	stalled bool               // the session has more messages than there is room for
	err     error              // the error that Next returns after the end
	signal  chan struct{}
	wanted  int // see signalAfter
	asking  int // the calls of Next that wait; see mayTake

	further   []*Subscription // only appended to
	isResumed bool            // see resume
}

// Delivery is a message that waits for the application's acknowledgement.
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

	aside atomic.Pointer[string] // the reason of SetAside
	parts atomic.Pointer[parts]  // nil until KeyForPart is called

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
	// Finished is called when the application has acknowledged or refused it. It must not block.
	Finished(refused bool)
}

// Offer makes Next return a message before those of the session. The caller limits their number.
func (s *Subscription) Offer(m engine.Message, stamp Stamp, forwarded bool, source Source) {
	it := &Item{
		Message: m, Delivery: Delivery{Stamp: stamp, Forwarded: forwarded, Source: source, sub: s},
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.offered.push(it)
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
		room = room && s.queue.len < s.opts.Buffer
	} else if !s.mayTake() { // also after the end, when the message would count as sent
		return false
	}
	s.stalled = s.stalled || !room
	return room || s.err != nil
}

// mayTake reports whether the session may hand over a queued message. It can neither drop nor
// replace the message after that, so a queue that is meant to do so hands over only what Next is
// waiting for. The caller holds s.mu.
func (s *Subscription) mayTake() bool {
	return (s.isResumed || !s.isMain()) && (s.asking > s.queue.len || !s.opts.Settings.Discards())
}

// addAsking counts a call of Next that starts or stops to wait.
func (s *Subscription) addAsking(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.asking += n
}

// Take implements session.Taker.
func (s *Subscription) Take(e *core.Entry, _ bool, now int64) {
	it := &Item{Message: engine.MessageOf(e.Msg, now), expires: e.Msg.Expires}
	m, d := &it.Message, &it.Delivery
	m.QoS = e.QoS
	if s.opts.Bridge != "" {
		m.QoS = s.b.QoSForBridge(e)
	}
	m.Retain = e.Retain
	m.Properties.SubscriptionIdentifiers = e.SubIDs
	cost := e.Msg.Cost()
	d.sub, d.id, d.qos, d.cost = s, e.PacketID, e.QoS, cost
	d.Stamp = Stamp{ID: e.Msg.ID, Arrived: cmp.Or(e.Msg.ArrivedAt(), now)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return // the message stays in the session
	}
	s.queue.push(it)
	s.bytes += cost
	if s.queue.len >= s.wanted || s.bytes >= maxBatchBytes {
		s.wake()
	}
}

// signalAfter returns a channel that gets an element when the queue has n messages, or earlier. So
// a batch that is filling does not wake its Dispatcher for each message.
func (s *Subscription) signalAfter(n int) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted = n
	if s.queue.len >= n {
		s.wake()
	}
	return s.signal
}

// wake wakes Next. The caller holds s.mu.
func (s *Subscription) wake() {
	syncx.Notify(s.signal)
}

// Next waits for the next message. The delivery is nil without AcknowledgeByHand.
func (s *Subscription) Next(ctx context.Context) (engine.Message, *Delivery, error) {
	if s.opts.Settings.Discards() {
		s.addAsking(1)
		defer s.addAsking(-1)
		s.c.SendMore()
	}
	for {
		if err := s.awaitServing(ctx); err != nil {
			return engine.Message{}, nil, err
		}
		switch it, err := s.poll(); {
		case err != nil:
			return engine.Message{}, nil, err
		case it != nil && (s.opts.AcknowledgeByHand || it.Delivery.Source != nil):
			return it.Message, &it.Delivery, nil
		case it != nil:
			return it.Message, nil, nil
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

// Item is a message that waits for Next, or for a Handler.
type Item struct {
	Message  engine.Message
	Delivery Delivery

	link[Item]

	expires  int64 // as in core.Message; 0 for never
	unwanted bool  // by the Worker of this node; see dispatchRun.passOn
}

// size returns about how much memory the message takes.
func (it *Item) size() int {
	return max(it.Delivery.cost, len(it.Message.TopicName)+len(it.Message.Payload))
}

// dropIfExpired reports whether a message has expired while it waited for its Handler, and then
// ends its delivery. Otherwise it brings the Message Expiry Interval up to date.
func (s *Subscription) dropIfExpired(it *Item) bool {
	if it.expires == 0 || it.Delivery.Forwarded {
		return false
	}
	m := &it.Message
	if left := time.Duration(it.expires - s.b.Nano()); left > 0 {
		seconds := (left + time.Second - 1) / time.Second
		m.Properties.MessageExpiryInterval = packets.Some(uint32(seconds))
		return false
	}
	s.b.Drops().Drop(metrics.DroppedEvent{
		ClientID: s.id, TopicName: m.TopicName, QoS: m.QoS, Reason: metrics.DropExpired,
	})
	it.Delivery.Finish(packets.Success)
	return true
}

// poll returns the next message for the application, or nil if none waits.
func (s *Subscription) poll() (*Item, error) {
	for {
		it, err := s.pop()
		if it == nil || it.Delivery.Source != nil {
			return it, err
		}
		switch m, d := &it.Message, &it.Delivery; {
		case s.opts.Skip != "" && m.Publisher == s.opts.Skip:
			d.Finish(packets.Success)
		case m.TopicName == s.opts.Inbox && !unwrap(m, d):
			d.Finish(packets.PayloadFormatInvalid)
		default:
			if !d.Forwarded { // here and not in Take, which runs under the lock of the session
				d.useKey(m)
			}
			if d.qos == 0 || !s.opts.AcknowledgeByHand {
				d.Finish(packets.Success)
			}
			return it, nil
		}
	}
}

func (s *Subscription) pop() (*Item, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.offered.len > 0:
		return s.offered.pop(), nil
	case s.queue.len > 0:
		return s.queue.pop(), nil
	}
	return nil, s.err
}

// IsFrom reports whether the message has come from a subscription, or from its further queues.
func (d *Delivery) IsFrom(s *Subscription) bool { return d.sub != nil && d.sub.mainOrSelf() == s }

// IsQueued reports whether the message is kept until it is acknowledged.
func (d *Delivery) IsQueued() bool { return d.qos > 0 || d.Source != nil }

// Acknowledge finishes a delivery for the application, as soon as nothing holds
// it.
func (d *Delivery) Acknowledge() {
	if d.answered.Swap(true) {
		return
	}
	if d.sub != nil && !d.held.Load() {
		s := d.sub.mainOrSelf()
		s.delivered.Add(1)
		s.deliveredAt.Store(s.b.Nano())
	}
	d.Release()
}

// Refuse finishes a delivery that the application cannot handle.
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

// Fail makes Next return err from now on. The application then closes the subscription.
func (s *Subscription) Fail(err error) { s.end(err) }

// end makes Next return err from now on, unless it already returns another error. It does the
// same for the other queues of a bridge.
func (s *Subscription) end(err error) {
	s.mu.Lock()
	hasEnded := s.err != nil
	if !hasEnded {
		s.err = err
		s.queue = chain[Item, *Item]{}
		s.offered = chain[Item, *Item]{}
		s.wake()
	}
	s.mu.Unlock()
	if hasEnded {
		return
	}
	s.mainOrSelf().end(err)
	for _, further := range s.Further() {
		further.end(err)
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

// Remove deletes the session of a closed Subscription with deleteSession, which finds it on any
// node. Meanwhile the other nodes that want the session keep waiting for this one.
func (s *Subscription) Remove(deleteSession func(ctx context.Context, id string) error) error {
	inUse := fmt.Errorf("%w: %q is open again; remove that subscription instead",
		errs.ErrTakenOver, s.opts.Name)
	if !s.b.ReservedIDs().Take(s.id, stateWanted) {
		return inUse
	}
	defer s.b.ReservedIDs().Release(s.id)
	switch err := deleteSession(context.Background(), s.id); {
	case errors.Is(err, errs.ErrNoSession):
		return nil
	case errors.Is(err, errs.ErrInvalidArgument): // a program on another node is connected to it
		return inUse
	default:
		return err
	}
}

// ClientID returns the ClientID of the session.
func (s *Subscription) ClientID() string { return s.id }

// Ended returns a channel that is closed when the connection has ended.
func (s *Subscription) Ended() <-chan struct{} { return s.ended }

// HasEnded reports whether Next returns an error from now on.
func (s *Subscription) HasEnded() bool { return s.endedBy(nil) != nil }

// DeliveredAt returns when Delivered has last grown, in Unix nanoseconds, or 0.
func (s *Subscription) DeliveredAt() int64 { return s.deliveredAt.Load() }

// Delivered returns the number of messages that the application has acknowledged without a Hold.
func (s *Subscription) Delivered() uint64 { return s.delivered.Load() }
