package engine

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/pace"
	"github.com/shoalmq/shoal/internal/pipe"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// SubscribeOptions is the internal form of shoal.SubscribeOptions, which has the
// documentation.
type SubscribeOptions struct {
	QoS               packets.QoS
	Buffer            int
	BufferBytes       int
	RetainHandling    byte
	RetainAsPublished bool
	Name              string
	AcknowledgeByHand bool
	Expiry            time.Duration
}

// Subscription is a subscription of the program without a Name, and so without a session.
type Subscription struct {
	b    *Broker
	subs []*subscription
	opts SubscribeOptions

	mu     sync.Mutex
	queue  []Message
	bytes  int
	closed bool
	signal chan struct{}
	// progress measures how fast the program calls Next.
	progress pace.Progress
	either   eitherWay // of all filters
	// replays has the retained messages that Next has not returned yet. Only the goroutines that
	// call Subscribe and Next use it.
	replays []*replay
}

// Subscribe makes a subscription of the program that has no session. When it returns, all nodes
// know the subscription.
func (b *Broker) Subscribe(ctx context.Context, filters []string,
	opts SubscribeOptions,
) (*Subscription, error) {
	if err := opts.Complete(); err != nil {
		return nil, err
	}
	l := &Subscription{
		b: b, opts: opts, signal: make(chan struct{}, 1),
	}
	for _, f := range filters {
		sub, err := b.parseSubscription(&packets.Subscription{
			TopicFilter: f, QoS: opts.QoS, RetainHandling: opts.RetainHandling,
			RetainAsPublished: opts.RetainAsPublished,
		}, nil)
		if err != nil {
			return nil, fmt.Errorf("shoal: Subscribe %q: %w", f, err)
		}
		sub.local = l
		sub.either.Store(&l.either)
		l.subs = append(l.subs, sub)
	}
	b.sessions.addLocal(l)
	for _, sub := range l.subs {
		b.addSubscription(sub, nil)
	}
	if err := b.settle(ctx, l.subs, b.durability); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	sc := b.scratch()
	defer sc.release()
	for _, sub := range l.subs {
		b.sendRetained(sc, sub, true)
	}
	l.beginReplays()
	return l, nil
}

// push adds a message to the queue, or drops it, and reports whether it was added. If the queue
// is full, push slows down the publisher through r.
func (l *Subscription) push(r *routing, m *core.Message, qos packets.QoS, retain bool, ids []uint32,
	shared bool,
) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	cost := m.Cost()
	if len(l.queue) == 0 {
		l.progress.Empty(l.b.nano())
	}
	full := len(l.queue) >= l.opts.Buffer || (len(l.queue) > 0 && l.bytes+cost > l.opts.BufferBytes)
	if full && !l.crowd(r, cost) {
		if !shared { // otherwise another member of the group may take it
			l.b.Drop(DroppedEvent{TopicName: m.TopicName, QoS: qos, Reason: DropQueueFull})
		}
		return false
	}
	pub := publicMessage(m, l.b.nano())
	pub.QoS, pub.Retain, pub.Properties.SubscriptionIdentifiers = qos, retain, ids
	l.queue = append(l.queue, pub)
	l.bytes += cost
	notify(l.signal)
	return true
}

// crowd reports whether a full queue accepts one more message whose publisher is slowed down.
// The caller holds l.mu.
func (l *Subscription) crowd(r *routing, cost int) bool {
	if l.b.limits.Load().WhenFull != QueueWait || r.qos() == 0 {
		return false
	}
	delay, getsOn := l.progress.Delay(max(1, len(l.queue)+1-l.opts.Buffer), r.nano)
	if !getsOn {
		return false
	}
	r.holdBack(delay, false)
	return len(l.queue) < 2*l.opts.Buffer && l.bytes+cost <= 2*l.opts.BufferBytes
}

// Next waits for the next message. After Close it returns the remaining ones, and then ErrClosed.
func (l *Subscription) Next(ctx context.Context) (Message, error) {

	for {
		if m, ok := l.nextRetained(); ok {
			if l.b.intercept("", m) {
				return m, nil
			}
			continue
		}
		l.mu.Lock()
		if len(l.queue) > 0 {
			m := l.queue[0]
			l.queue[0] = Message{}
			l.queue = l.queue[1:]
			l.bytes -= messageCost(&m)
			l.progress.Taken()
			l.mu.Unlock()
			if !l.b.intercept("", m) {
				continue
			}
			return m, nil
		}
		closed := l.closed
		l.bytes = 0
		l.mu.Unlock()
		if closed {
			return Message{}, ErrClosed
		}
		select {
		case <-l.signal:
		case <-ctx.Done():
			return Message{}, ctx.Err()
		}
	}
}

func messageCost(m *Message) int {
	s := core.Message{TopicName: m.TopicName, Payload: m.Payload, Properties: &m.Properties}
	return s.Cost()
}

// Complete checks the options and adds their defaults.
func (o *SubscribeOptions) Complete() error {
	if o.QoS > 2 || o.RetainHandling > 2 {
		return fmt.Errorf("shoal: Subscribe: QoS %d and RetainHandling %d must be 0, 1 or 2",
			o.QoS, o.RetainHandling)
	}
	set(&o.Buffer, 1024)
	set(&o.BufferBytes, 16<<20)
	return nil
}

// Close ends the subscription. It may be called more than once.
func (l *Subscription) Close() error {

	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	l.mu.Unlock()
	notify(l.signal)
	for _, sub := range l.subs {
		l.b.removeSubscription(sub)
	}
	l.b.sessions.removeLocal(l)
	return nil
}

// closer is a subscription of the program.
type closer interface{ Close() error }

func (r *sessions) addLocal(l closer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.local[l] = struct{}{}
}

func (r *sessions) removeLocal(l closer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.local, l)
}

// closeLocal closes all subscriptions of the program.
func (r *sessions) closeLocal() {
	r.mu.RLock()
	var list []closer
	for l := range r.local {
		list = append(list, l)
	}
	r.mu.RUnlock()
	for _, l := range list {
		_ = l.Close() // cannot fail
	}
}

// InProcess is the name of the listener for connections of Dial.
const InProcess = "inprocess"

// Dial connects to the broker without using the network. The program speaks MQTT over the
// connection, like any client. The name of the connection's listener is "inprocess".
func (b *Broker) Dial(ctx context.Context) (net.Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := b.letsIn(); err != nil {
		return nil, err
	}
	client, server := pipe.New(InProcess)
	b.serve(server, InProcess, false)
	return client, nil
}
