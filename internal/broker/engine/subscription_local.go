package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/retain"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// SubscribeOptions configures a subscription of the application. See
// shoal.SubscribeOptions.
type SubscribeOptions struct {
	QoS               packets.QoS
	Buffer            int
	BufferBytes       int
	RetainHandling    byte
	RetainAsPublished bool
	Name              string
	AcknowledgeByHand bool
	Expiry            time.Duration
	SkipWhenFull      bool
}

// LocalSubscription is a subscription of the application without a Name, and so without a session.
// The goroutines that route messages fill its queue, and the application empties it, both with mu
// held.
type LocalSubscription struct {
	b    *Broker
	subs []*Subscription
	opts SubscribeOptions

	mu      sync.Mutex
	queue   []localEntry
	bytes   int
	closed  bool
	wasLong bool   // queue has had more than keptLocal entries since it was last empty
	skipped uint64 // see SkipWhenFull
	// gaps has, for each run of dropped messages, the value of queued at that time.
	gaps    []uint64
	queued  uint64 // counts the messages that were added to queue
	emptyAt int64  // when the queue was last empty
	signal  chan struct{}
	// progress measures how fast the application calls Next.
	progress      pace.Progress
	retainedDedup retain.Dedup // of all filters
	// replays has the retained messages that Next has not returned yet. Only the goroutines that
	// call Subscribe and Next use it.
	replays []*replay
}

// localEntry is a message in the queue of a LocalSubscription. A Message is several times as large,
// so Next makes that.
type localEntry struct {
	msg      *core.Message
	ids      []uint32
	queuedAt int64
	qos      packets.QoS
	retain   bool
}

func (e *localEntry) message() Message {
	m := MessageOf(e.msg, e.queuedAt)
	m.QoS = e.qos
	m.Retain = e.retain
	m.Properties.SubscriptionIdentifiers = e.ids
	return m
}

// Subscribe makes a subscription of the application that has no session. When it returns, all nodes
// know the subscription.
func (b *Broker) Subscribe(ctx context.Context, filters []string,
	opts SubscribeOptions,
) (*LocalSubscription, error) {
	if err := opts.Complete(); err != nil {
		return nil, err
	}
	l := &LocalSubscription{
		b: b, opts: opts, signal: make(chan struct{}, 1),
	}
	for _, f := range filters {
		sub, err := b.parseSubscription("", &packets.Subscription{
			TopicFilter: f, QoS: opts.QoS, RetainHandling: opts.RetainHandling,
			RetainAsPublished: opts.RetainAsPublished,
		}, nil)
		if err != nil {
			return nil, errs.Invalidf("shoal: Subscribe %q: %w", f, err)
		}
		sub.local = l
		sub.retainedDedup.Store(&l.retainedDedup)
		l.subs = append(l.subs, sub)
	}
	b.sessions.AddLocal(l)
	for _, sub := range l.subs {
		b.addSubscription(sub, nil)
	}
	if err := b.commitSubscriptions(ctx, l.subs, b.durability); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	// Filters that this node has announced already need no other node, so nothing has waited yet.
	if err := b.AwaitServing(ctx); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	lastNumber := b.retainedSoFar(ctx, l.subs)
	batch := b.NewBatch()
	defer batch.Release()
	for _, sub := range l.subs {
		if rp := newReplay(sub, true, lastNumber, batch.nano); rp != nil {
			b.findRetained(batch, rp)
			l.replays = append(l.replays, rp)
		}
	}
	l.beginReplays()
	return l, nil
}

// push adds a message to the queue, or drops it, and reports whether it was added. If the queue
// is full, push slows down the publisher through r.
func (l *LocalSubscription) push(r *Routed, sub *Subscription, m *core.Message, qos packets.QoS,
	retain bool, ids []uint32, shared bool,
) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	cost := m.Cost()
	if len(l.queue) == 0 {
		l.emptyAt = l.b.Nano()
		l.progress.Empty(l.emptyAt)
	} else if 2*len(l.queue) < l.opts.Buffer && 2*l.bytes < l.opts.BufferBytes {
		l.progress.CaughtUp()
	}
	full := len(l.queue) >= l.opts.Buffer || (len(l.queue) > 0 && l.bytes+cost > l.opts.BufferBytes)
	if full && l.opts.SkipWhenFull && !shared {
		l.skipped++
		return false
	}
	if full && !l.acceptOverfull(r, sub, cost) {
		if !shared { // otherwise another member of the group may take it
			l.b.drops.Drop(metrics.DroppedEvent{
				TopicName: m.TopicName, QoS: qos, Reason: metrics.DropQueueFull,
			})
			if n := len(l.gaps); n == 0 || l.gaps[n-1] != l.queued {
				l.gaps = append(l.gaps, l.queued)
			}
		}
		return false
	}
	l.queue = append(l.queue, localEntry{m, ids, r.nano, qos, retain})
	l.wasLong = l.wasLong || len(l.queue) > keptLocal
	l.queued++
	l.bytes += cost
	syncx.Notify(l.signal)
	return true
}

// keptLocal is the number of entries up to which an empty queue keeps its memory. So an application
// that keeps up costs no allocation.
const keptLocal = 64

// pop removes the first entry of the queue. The caller holds l.mu.
func (l *LocalSubscription) pop() localEntry {
	e := l.queue[0]
	l.queue[0] = localEntry{}
	switch {
	case len(l.queue) > 1:
		l.queue = l.queue[1:]
	case l.wasLong:
		l.queue, l.wasLong = nil, false
	default:
		l.queue = l.queue[:0]
	}
	return e
}

// acceptOverfull reports whether a full queue accepts one more message whose publisher is slowed
// down. The caller holds l.mu.
func (l *LocalSubscription) acceptOverfull(r *Routed, sub *Subscription, cost int) bool {
	policy := l.b.limits.Load().WhenFull
	if !policy.Waits() || r.QoS() == 0 {
		return false
	}
	delay, progressing := l.progress.Delay(max(1, len(l.queue)+1-l.opts.Buffer), r.nano)
	if !progressing {
		return false
	}
	taken := len(l.queue) < 2*l.opts.Buffer && l.bytes+cost <= 2*l.opts.BufferBytes
	r.holdBack(sub, pace.Pressure{Delay: delay, Full: true, Lags: l.progress.Lags(r.nano)}, policy,
		taken)
	return taken
}

var errGap = fmt.Errorf("%w: messages were dropped here, because the subscription was read too "+
	"slowly; give it a Name or a larger Buffer, or set SkipWhenFull", errs.ErrQueueFull)

// Next waits for the next message. It returns ErrQueueFull once in place of a run of dropped
// messages. After Close it returns the remaining messages, and then ErrClosed.
func (l *LocalSubscription) Next(ctx context.Context) (Message, error) {
	for {
		if m, ok := l.nextRetained(); ok {
			if l.b.intercept(m) {
				return m, nil
			}
			continue
		}
		l.mu.Lock()
		if len(l.gaps) > 0 && l.gaps[0] == l.queued-uint64(len(l.queue)) {
			l.gaps = l.gaps[1:]
			l.mu.Unlock()
			return Message{}, errGap
		}
		if len(l.queue) > 0 {
			e := l.pop()
			l.bytes -= e.msg.Cost()
			l.progress.Taken()
			l.mu.Unlock()
			m := e.message()
			if !l.b.intercept(m) {
				continue
			}
			return m, nil
		}
		closed := l.closed
		l.bytes = 0
		l.mu.Unlock()
		if closed {
			return Message{}, errs.ErrClosed
		}
		select {
		case <-l.signal:
		case <-ctx.Done():
			return Message{}, ctx.Err()
		}
	}
}

// Complete checks the options and adds their defaults.
func (o *SubscribeOptions) Complete() error {
	if o.QoS > 2 || o.RetainHandling > 2 {
		return errs.Invalidf("shoal: Subscribe: QoS %d and RetainHandling %d must be 0, 1 or 2",
			o.QoS, o.RetainHandling)
	}
	if o.Buffer < 0 || o.BufferBytes < 0 {
		return errs.Invalidf("shoal: Subscribe: Buffer %d and BufferBytes %d must not be negative; "+
			"0 means the default", o.Buffer, o.BufferBytes)
	}
	o.Buffer = cmp.Or(o.Buffer, 1024)
	o.BufferBytes = cmp.Or(o.BufferBytes, 16<<20)
	return nil
}

// Backlog returns the number of messages that wait, and for how long there have been some.
func (l *LocalSubscription) Backlog() (messages int, age time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.queue), time.Duration(l.b.Nano() - l.emptyAt)
}

// Skipped returns the number of messages that SkipWhenFull has left out.
func (l *LocalSubscription) Skipped() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.skipped
}

// Close ends the subscription. It may be called more than once.
func (l *LocalSubscription) Close() error {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return nil
	}
	l.closed = true
	l.mu.Unlock()
	syncx.Notify(l.signal)
	for _, sub := range l.subs {
		l.b.removeSubscription(sub)
	}
	l.b.sessions.RemoveLocal(l)
	return nil
}

// beginReplays leaves out the messages that would be returned twice because they match several
// filters.
func (l *LocalSubscription) beginReplays() {
	replays := l.replays
	if len(replays) == 0 {
		l.retainedDedup.End(&l.subs[0].retainedDedup)
		return
	}
	index := filterlist.New(len(replays), func(i int) string { return replays[i].sub.match() })
	for i := 1; i < len(replays); i++ {
		replays[i].found.Skips = func(topic string) bool {
			for other := range index.For(topic) {
				if other >= i || topics.Match(replays[other].sub.match(), topic) {
					return other < i
				}
			}
			return false
		}
	}
}

// nextRetained returns the next retained message for Next, if there is one. The caller holds no
// lock.
func (l *LocalSubscription) nextRetained() (m Message, ok bool) {
	if len(l.replays) == 0 {
		return m, false
	}
	batch := l.b.NewBatch()
	defer batch.Release()
	for ; len(l.replays) > 0; l.replays = l.replays[1:] {
		rp := l.replays[0]
		for found := rp.found.Peek(); found != nil; found = rp.found.Peek() {
			rp.found.Pass()
			may := l.b.mayReplay(batch, rp, found)
			if !may || !l.retainedDedup.TakesRetained(found, batch.nano) {
				continue
			}
			qos := l.b.cfg.Compatibility.outgoing(rp.sub.qos, found.QoS)
			e := localEntry{found, rp.sub.ids(), batch.nano, qos, true}
			l.b.counters.Delivered.Add(1)
			return e.message(), true
		}
	}
	l.replays = nil
	l.retainedDedup.End(&l.subs[0].retainedDedup)
	return m, false
}
