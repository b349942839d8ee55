package deadletters

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Limits are the limits of the letters of one bridge.
type Limits struct {
	Bytes int64
	Age   time.Duration
}

// The defaults of Limits. The size is that of the queue of a bridge to a database.
const (
	DefaultBytes = 1 << 30
	DefaultAge   = 7 * 24 * time.Hour
)

// Config is the configuration of a Store.
type Config struct {
	Limits
	Bridge   string
	ClientID string // of the bridge
	// Spread says that the bridge is active on all nodes, so that the session need not move.
	Spread bool
	Log    *slog.Logger
}

// Store stores the letters of a bridge and sends them again, for as long as one subscription of
// that bridge lasts. All methods may be called concurrently.
type Store struct {
	cfg      Config
	b        *engine.Broker
	sub      *inproc.Subscription
	id       string // of the session
	requests chan request
	wake     chan struct{} // there are letters to store, or to drop
	cancel   context.CancelFunc
	running  sync.WaitGroup
	// replacedAt is when a letter that was sent again has last been replaced by a new one.
	replacedAt atomic.Int64

	// These belong to the goroutine of keep.
	attached bool
	trimmed  uint64 // up to this ID, all letters wait for the other system
	// known has the last letters that an earlier subscription has stored. If it has ended before
	// their messages were acknowledged, the bridge dead-letters them a second time.
	known map[identity]bool

	mu        sync.Mutex
	unstored  []unstored
	qos0Bytes int // of those in unstored, and of those that are being stored
	streak    streak
	failure   string // why letters cannot be stored, or ""
	failedAt  time.Time
	warning   syncx.Seldom
}

// unstored is a letter whose message is still in the session of the bridge.
type unstored struct {
	*Letter
	delivery *inproc.Delivery
}

// streak describes the last messages that were dead-lettered without a delivery between
// them.
type streak struct {
	count       int
	first, last int64
	reason      string
}

// Start starts the Store for a subscription.
func Start(b *engine.Broker, sub *inproc.Subscription, cfg Config) *Store {
	ctx, cancel := context.WithCancel(b.Life())
	k := &Store{
		cfg: cfg, b: b, sub: sub, id: SessionID(cfg.Bridge), cancel: cancel,
		requests: make(chan request, maxRequests), wake: make(chan struct{}, 1),
	}
	r := &resender{Store: k, began: b.Nano()}
	k.running.Go(func() { k.keep(ctx) })
	k.running.Go(func() { r.run(ctx) })
	k.running.Go(func() {
		select {
		case <-sub.Ended():
			cancel()
		case <-ctx.Done():
		}
	})
	return k
}

// Stop stops the Store and waits for it. Messages whose letters are not stored yet stay in the
// session of the bridge.
func (k *Store) Stop() {
	k.cancel()
	k.running.Wait()
}

// Subscription returns the subscription of the bridge.
func (k *Store) Subscription() *inproc.Subscription { return k.sub }

// maxQoS0Bytes limits the letters of QoS 0 that wait to be stored. The others are limited by what
// the subscription may leave unacknowledged.
const maxQoS0Bytes = 16 << 20

// Add makes a letter of a message, and delays its acknowledgement until that is stored. It reports
// whether the message is a new dead letter, and not one that was sent again.
func (k *Store) Add(m *engine.Message, d *inproc.Delivery, why Refusal) (isNew bool) {
	why.Reason = Shorten(why.Reason)
	l := &Letter{
		Refusal: why, At: k.b.Nano(), Arrived: d.Arrived, Forwarded: d.Forwarded,
		Message: &core.Message{
			ID: d.ID, TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
			Publisher: m.Publisher, User: m.User,
			Properties: core.ForwardedProperties(&m.Properties),
		},
	}
	if seconds, ok := m.Properties.MessageExpiryInterval.Get(); ok {
		l.Message.Expires = l.At + int64(seconds)*int64(time.Second)
	}
	d.Hold()
	o, resent := d.Source.(*offer)
	if resent && o.isRefusedAgain(l) {
		d.Release()
		return false
	}
	if resent {
		k.replacedAt.Store(l.At)
	} else if !d.IsQueued() && k.b.IsFarOverLimit(m.TopicName) { // its publisher cannot be refused
		k.b.DropAtTenantLimit(k.id, m.TopicName, m.QoS)
		d.Release()
		return false
	} else {
		k.note(l)
	}
	if !resent && why.Retry == RetryNever {
		k.drop(l, metrics.DropRefused)
	}
	if !k.enqueue(unstored{l, d}) {
		k.drop(l, metrics.DropMemory)
		d.Release()
	}
	return !resent
}

// enqueue returns false if there is no space.
func (k *Store) enqueue(u unstored) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !u.delivery.IsQueued() && k.qos0Bytes > maxQoS0Bytes {
		return false
	}
	k.qos0Bytes += u.qos0Cost()
	k.unstored = append(k.unstored, u)
	syncx.Notify(k.wake)
	return true
}

func (l *Letter) qos0Cost() int {
	if l.Message.QoS > 0 {
		return 0
	}
	return l.Message.Cost()
}

// note records a new letter for Problem and for the log.
func (k *Store) note(l *Letter) {
	k.mu.Lock()
	if k.streak.count == 0 || k.sub.DeliveredAt() > k.streak.last {
		k.streak = streak{first: l.At}
	}
	k.streak.count++
	k.streak.last, k.streak.reason = l.At, l.Reason
	k.mu.Unlock()
	if !k.warning.Due(time.Minute) {
		return
	}
	attrs := []any{"topic", l.Message.TopicName, "error", l.Reason}
	if l.Rule != "" {
		attrs = append(attrs, "rule", l.Rule)
	}
	k.cfg.Log.Warn("a message cannot be delivered, and is kept as a dead letter; this is logged once a minute at most",
		attrs...)
}

func (k *Store) drop(l *Letter, reason metrics.DropReason) {
	e := metrics.DroppedEvent{
		ClientID: k.id, TopicName: l.Message.TopicName, QoS: l.Message.QoS, Reason: reason,
	}
	if reason == metrics.DropRefused { // the letter stays, and the bridge has given up
		e.ClientID = k.cfg.ClientID
	}
	k.b.Drops().Drop(e)
}

// longStreak is the number of dead letters in a row from which a bridge has a problem.
const longStreak = 10

// Problem returns why letters cannot be stored, or why the bridge makes nothing but letters, and
// since when. It returns "" if neither is the case.
func (k *Store) Problem() (problem string, since time.Time) {
	kept, _ := k.b.QueueSize(k.id)
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.failure != "" {
		return "dead letters cannot be stored: " + k.failure, k.failedAt
	}
	s := k.streak
	if s.count < longStreak || k.sub.DeliveredAt() > s.last || kept == 0 && !k.cfg.Spread {
		return "", time.Time{}
	}
	return fmt.Sprintf("the last %d messages have become dead letters: %s", s.count, s.reason),
		k.b.Clock().Show(s.first)
}

const (
	// checkInterval is how often the Store looks for a session that a failover or a restore has
	// brought, and for letters that other nodes have stored.
	checkInterval = 5 * time.Second
	// failurePause is the pause after letters could not be stored.
	failurePause = time.Second
	// longestFailure is how long that may go on before the subscription ends. The next one gets the
	// messages again, and the other system may accept them by then. Otherwise they could fill the
	// subscription forever, while only its backlog keeps the store full.
	longestFailure = 30 * time.Second
)

// keep stores the letters and applies the limit of bytes, until ctx ends.
func (k *Store) keep(ctx context.Context) {
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	var waiting []unstored
	defer func() { k.abandon(waiting) }()
	for {
		k.mu.Lock()
		waiting = append(waiting, k.unstored...)
		k.unstored = nil
		k.mu.Unlock()
		err := k.attach(ctx, len(waiting) > 0)
		if err == nil {
			waiting, err = k.store(ctx, waiting)
		}
		if ctx.Err() != nil {
			return
		}
		k.trim(ctx)
		if len(waiting) > 0 {
			if k.setFailure(err.Error()) >= longestFailure {
				k.sub.Fail(fmt.Errorf("dead letters cannot be stored: %w", err))
			}
			syncx.Sleep(ctx, failurePause)
			continue
		}
		k.setFailure("")
		select {
		case <-k.wake:
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// abandon counts the letters of QoS 0 that are not stored when the Store stops. The messages of
// the others are still in the session of the bridge.
func (k *Store) abandon(waiting []unstored) {
	k.mu.Lock()
	waiting = append(waiting, k.unstored...)
	k.unstored = nil
	k.mu.Unlock()
	for _, u := range waiting {
		if !u.delivery.IsQueued() {
			k.drop(u.Letter, metrics.DropStoreAway)
		}
	}
}

// setFailure records why letters cannot be stored, or "", and returns for how long that is so.
func (k *Store) setFailure(failure string) time.Duration {
	k.mu.Lock()
	begins := k.failure == "" && failure != ""
	k.failure = failure
	if begins {
		k.failedAt = time.Now()
	}
	since := k.failedAt
	k.mu.Unlock()
	if begins {
		k.cfg.Log.Warn("dead letters cannot be stored; their messages wait in their session",
			"error", failure)
	}
	return time.Since(since)
}

const (
	attachTimeout = 15 * time.Second
	// knownLetters is the size of Store.known. It is the default of Limits.InFlight.
	knownLetters = 16384
	// noLimit leaves the engine space to multiply it.
	noLimit = math.MaxInt / 4
)

// attach brings the session to this node. With create, it creates the session if there is none.
func (k *Store) attach(ctx context.Context, create bool) error {
	exists := inproc.IsSubscribed(k.b, k.id, k.id)
	if !exists && !create || exists && k.cfg.Spread {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, attachTimeout)
	defer cancel()
	if exists && k.attached {
		if _, err := Open(ctx, k.b, k.cfg.Bridge); err == nil {
			return nil
		}
	}
	// The session has no limit of its own, because that would drop the newest letters.
	err := inproc.Claim(ctx, k.b, k.id, []string{k.id}, inproc.Options{
		SubscribeOptions: engine.SubscribeOptions{Name: k.cfg.Bridge, QoS: 1},
		QueuedBytes:      noLimit,
	})
	if err != nil {
		return err
	}
	k.attached = true
	k.trimmed = 0 // the session may be a new one
	k.known = make(map[identity]bool)
	// After an error, a message may get a second letter.
	if q, err := Open(ctx, k.b, k.cfg.Bridge); err == nil {
		last := q.stored.LastNumber()
		_ = q.each(ctx, span{last - min(last, knownLetters), last}, func(l *Letter) bool {
			k.known[l.identity()] = true
			return true
		})
	}
	return nil
}

var errFull = errors.New("those that wait for the other system have reached the limit " +
	"(WithDeadLetterLimits; limits.dead-letter-bytes)")

// waits reports whether a letter only waits for the other system. Such a letter has no fault, and
// so is dropped neither for its age nor for the limit of bytes.
func (l *Letter) waits() bool { return l.Retry == RetryAlways }

// messageOf returns the message as which a letter is stored.
func (k *Store) messageOf(l *Letter) engine.Message {
	m := engine.Message{TopicName: k.id, Payload: l.encode(), QoS: 1}
	if !l.waits() {
		seconds := min((k.cfg.Age-1)/time.Second+1, math.MaxUint32)
		m.Properties.MessageExpiryInterval = packets.Some(uint32(seconds))
	}
	return m
}

// store stores letters. It returns those that it could not store, with the reason.
func (k *Store) store(ctx context.Context, letters []unstored) (rest []unstored, err error) {
	type result struct {
		unstored
		err error
	}
	results := make(chan result, len(letters))
	_, kept := k.b.QueueSize(k.id)
	for _, u := range letters {
		if u.delivery.Source == nil && k.known[u.identity()] {
			results <- result{u, nil}
			continue
		}
		if u.waits() && u.delivery.Source == nil && int64(kept) > k.cfg.Bytes {
			results <- result{u, errFull}
			continue
		}
		m := k.messageOf(u.Letter)
		kept += len(m.Payload)
		k.b.Requeue(ctx, k.cfg.ClientID, m, func(err error) { results <- result{u, err} })
	}
	for range letters {
		select {
		case r := <-results:
			if r.err != nil {
				rest = append(rest, r.unstored)
				err = r.err
			} else {
				k.stored(r.unstored)
			}
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return rest, err
}

func (k *Store) stored(u unstored) {
	k.mu.Lock()
	k.qos0Bytes -= u.qos0Cost()
	k.mu.Unlock()
	u.delivery.Release()
}

// trim drops the oldest letters if they exceed the limit, and the session is on this node.
func (k *Store) trim(ctx context.Context) {
	_, bytes := k.b.QueueSize(k.id)
	excess := int64(bytes) - k.cfg.Bytes
	if excess <= 0 {
		return
	}
	if q, err := Open(ctx, k.b, k.cfg.Bridge); err == nil {
		k.trimmed, _ = q.dropOldest(ctx, k.trimmed, excess) // after an error, keep calls trim again
	}
}
