package shoal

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

// SubscribeOptions are the options of [Broker.Subscribe]. The zero value means QoS 0 and
// default limits.
type SubscribeOptions struct {
	QoS packets.QoS
	// Buffer and BufferBytes limit the messages that wait for Next, by number and by size.
	// Defaults 1,024 and 16 MiB. A message that does not fit is dropped, with the reason
	// queue_full. If Limits.WhenFull is QueueWait, the broker slows down the publishers of QoS
	// 1 and 2 instead, as long as the program continues to call Next. An empty buffer accepts a
	// message of any size. Retained messages for new filters do not need the buffer.
	Buffer      int
	BufferBytes int
	// RetainHandling and RetainAsPublished have the same meaning as in a SUBSCRIBE packet.
	RetainHandling    byte
	RetainAsPublished bool
	// Name gives the subscription a persistent session like that of a client. After a restart,
	// or on another node of the cluster, it continues with the messages that have arrived in
	// the meantime. Messages of QoS 0 arrive only while the subscription is open.
	// Limits.QueuedMessages, QueuedBytes and WhenFull apply to its queue. A Name consists of
	// letters, digits and the characters - _ .
	//
	// In a cluster only one subscription with the same Name is active at a time; Subscribe
	// waits until this one is. When another one takes over, Next returns ErrTakenOver. When
	// this node leaves the cluster, Next returns ErrNotServing. In both cases, messages that
	// were not acknowledged are delivered again. If the node is lost, those that were acknowledged
	// last may be delivered again too, even at QoS 2.
	//
	// If the session has filters of an earlier subscription that are not among the new ones,
	// they are removed.
	Name string
	// AcknowledgeByHand keeps each message of QoS 1 and 2 in the session until the program
	// calls Message.Acknowledge or Message.Refuse. Next returns no more messages than Buffer
	// and BufferBytes allow before that. By default Next acknowledges each message.
	// AcknowledgeByHand needs a Name.
	AcknowledgeByHand bool
	// Expiry is how long the session of a Name is kept while there is no subscription with that
	// Name. By default it does not expire.
	Expiry time.Duration
}

// Subscription receives messages for the program. [Broker.Subscribe] makes one.
type Subscription struct {
	lasting *lasting // nil without a Name; otherwise the other fields are unused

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

// Subscribe subscribes the program to one or more TopicFilters, which may be
// "$share/group/filter". When it returns, the subscription is active on all nodes of the
// cluster, and receives every message that is published from then on. Close it when it is no
// longer needed.
func (b *Broker) Subscribe(ctx context.Context, filters []string,
	opts SubscribeOptions,
) (*Subscription, error) {
	if err := b.running(); err != nil {
		return nil, err
	}
	if len(filters) == 0 {
		return nil, errors.New("shoal: Subscribe: filters is empty; name at least one")
	}
	if opts.Name != "" {
		if err := validateName(opts.Name); err != nil {
			return nil, fmt.Errorf("shoal: Subscribe: Name %q: %w", opts.Name, err)
		}
		return b.subscribeByName(ctx, ownPrefix+opts.Name, "", filters, opts)
	}
	if opts.AcknowledgeByHand || opts.Expiry != 0 {
		return nil, errors.New("shoal: Subscribe: AcknowledgeByHand and Expiry need a Name: only a session keeps messages")
	}
	if opts.QoS > 2 || opts.RetainHandling > 2 {
		return nil, fmt.Errorf("shoal: Subscribe: QoS %d and RetainHandling %d must be 0, 1 or 2",
			opts.QoS, opts.RetainHandling)
	}
	set(&opts.Buffer, 1024)
	set(&opts.BufferBytes, 16<<20)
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

// subscribeByName makes a subscription with a persistent session.
func (b *Broker) subscribeByName(ctx context.Context, id, skip string, filters []string,
	opts SubscribeOptions,
) (*Subscription, error) {
	if opts.QoS > 2 || opts.RetainHandling > 2 {
		return nil, fmt.Errorf("shoal: Subscribe: QoS %d and RetainHandling %d must be 0, 1 or 2",
			opts.QoS, opts.RetainHandling)
	}
	set(&opts.Buffer, 1024)
	set(&opts.BufferBytes, 16<<20)
	l, err := b.subscribeLasting(ctx, id, skip, filters, opts)
	if err != nil {
		return nil, err
	}
	return &Subscription{lasting: l}, nil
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
			l.b.drop(DroppedEvent{TopicName: m.TopicName, QoS: qos, Reason: DropQueueFull})
		}
		return false
	}
	pub := publicMessage(m, l.b.nano())
	pub.QoS, pub.Retain, pub.Properties.SubscriptionIdentifiers = qos, retain, ids
	l.queue = append(l.queue, pub)
	l.bytes += cost
	select {
	case l.signal <- struct{}{}:
	default:
	}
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

// Next waits for the next message, until ctx ends. Only one goroutine at a time may call it.
//
// After Close it returns the remaining messages, and then [ErrClosed]. A subscription with a
// Name returns an error as soon as it has ended; the remaining messages stay in its session.
func (l *Subscription) Next(ctx context.Context) (Message, error) {
	if l.lasting != nil {
		return l.lasting.next(ctx)
	}
	for {
		if m, ok := l.nextRetained(); ok {
			if l.b.intercept(&DeliverEvent{Message: m}) {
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
			if !l.b.intercept(&DeliverEvent{Message: m}) {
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

// Remove closes a subscription with a Name and deletes its session, with all messages in it.
func (l *Subscription) Remove() error {
	if l.lasting == nil {
		return l.Close()
	}
	l.lasting.close(true)
	return nil
}

// Close ends the subscription. If it has a Name, its session is kept. Close may be called more
// than once.
func (l *Subscription) Close() error {
	if l.lasting != nil {
		l.lasting.close(false)
		return nil
	}
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	l.mu.Unlock()
	select {
	case l.signal <- struct{}{}:
	default:
	}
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

// inProcess is the name of the listener for connections of Dial.
const inProcess = "inprocess"

// Dial connects to the broker without using the network. The program speaks MQTT over the
// connection, like any client. The name of the connection's listener is "inprocess".
func (b *Broker) Dial(ctx context.Context) (net.Conn, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := b.letsIn(); err != nil {
		return nil, err
	}
	client, server := pipe.New(inProcess)
	b.serve(server, inProcess, false)
	return client, nil
}
