package delivery

import (
	"context"
	"slices"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Sink is the other system.
type Sink interface {
	// Send makes one attempt to deliver a batch, of which the system takes all or nothing. It
	// leaves out the messages that it cannot convert. If there are any, invalid has an element for
	// each message, which is nil for the others.
	Send(ctx context.Context, batch []shoal.Message) (invalid []error, err error)
}

// Config is the configuration of [Run].
type Config struct {
	Host *shoal.BridgeHost
	// Subscription has the options with which the subscription was made.
	Subscription shoal.BridgeSubscription
	// Open is repeated until it succeeds, before the first message is taken. It may be nil.
	Open func(ctx context.Context) error
	// Batch and BatchBytes limit a batch, which waits for more messages for Linger. A single
	// message may be larger.
	Batch, BatchBytes int
	Linger            time.Duration
	// Timeout is the time after which the Sink gives up an attempt.
	Timeout time.Duration
	// FirstPause and LongestPause limit the pause after a failure, which doubles each time.
	FirstPause, LongestPause time.Duration
	DeadLetterTopic          string
	// Away is logged when the system fails, and Back when it works again.
	Away, Back string
}

// loop is the state of Run.
type loop struct {
	Config
	sub  *shoal.Subscription
	sink Sink

	pending []shoal.Message // in order
	buffer  []shoal.Message // for pending
	next    *shoal.Message  // did not fit into the last batch

	// The next batch has at most step messages, and at most fit. step is 1 after a dead letter, so
	// that a run of bad messages takes one attempt for each. fit is lowered by a timeout.
	step, fit int
	// suspect is the number of pending messages, from the first, among which one has been refused.
	suspect int

	pauses   Backoff
	failed   failureState
	refusals refusals
	problems Problems
}

// Run delivers the messages of a subscription until ctx or the subscription ends. Those that it has
// not acknowledged stay in the session.
func Run(ctx context.Context, sub *shoal.Subscription, sink Sink, cfg Config) error {
	l := &loop{Config: cfg, sub: sub, sink: sink, step: cfg.Batch, fit: cfg.Batch}
	l.pauses = Backoff{First: cfg.FirstPause, Longest: cfg.LongestPause}
	l.problems.Host = cfg.Host
	l.open(ctx)
	for ctx.Err() == nil {
		if err := l.fill(ctx); err != nil {
			return err
		}
		l.retryHeld(ctx)
		l.skipRefusedSources(ctx)
		if len(l.pending) > 0 {
			l.attempt(ctx)
		}
	}
	return ctx.Err()
}

func (l *loop) open(ctx context.Context) {
	for l.Open != nil && ctx.Err() == nil {
		err := l.Open(ctx)
		if err == nil {
			l.answered()
			return
		}
		l.backOff(ctx, classify(err))
	}
}

// fill takes the next messages from the subscription if none is pending. It waits for one unless
// messages are held.
func (l *loop) fill(ctx context.Context) error {
	switch {
	case len(l.pending) > 0:
		return nil
	case len(l.failed.held) > 0:
		return l.fillBehindHeld(ctx)
	}
	return l.gather(ctx, ctx)
}

// gather waits for a message until first ends. It makes that one pending, with those that arrive
// within Linger, up to the limits of a batch.
func (l *loop) gather(ctx, first context.Context) error {
	clear(l.buffer)
	l.buffer = l.buffer[:0]
	m, err := l.take(first)
	more, cancel := context.WithTimeout(ctx, l.Linger)
	defer cancel()
	for size := 0; err == nil; m, err = l.take(more) {
		size += len(m.Payload)
		if size > l.BatchBytes && len(l.buffer) > 0 {
			l.next = new(m)
			break
		}
		l.buffer = append(l.buffer, m)
		if len(l.buffer) == l.Batch || size >= l.BatchBytes {
			break
		}
	}
	l.pending = l.buffer
	if err == context.DeadlineExceeded { //nolint:errorlint // Next returns that of its context as it is
		return ctx.Err()
	}
	return err
}

func (l *loop) take(ctx context.Context) (shoal.Message, error) {
	if m := l.next; m != nil {
		l.next = nil
		return *m, nil
	}
	return l.sub.Next(ctx)
}

// batchSize returns how many of the pending messages the next attempt has.
func (l *loop) batchSize() int {
	n := min(len(l.pending), l.step, l.fit)
	if l.suspect > 0 {
		n = min(n, max(l.suspect/2, 1))
	}
	size := 0
	for i := range n { // messages that were held may be more than a batch
		size += len(l.pending[i].Payload)
		if size > l.BatchBytes && i > 0 {
			return i
		}
	}
	return n
}

// attempt sends the first pending messages once, and acts on the result.
func (l *loop) attempt(ctx context.Context) {
	n := l.batchSize()
	began := time.Now()
	invalid, err := l.sink.Send(ctx, l.pending[:n])
	took := time.Since(began)
	n = l.removeInvalid(ctx, n, invalid)
	switch {
	case n == 0:
	case err == nil:
		l.accept(l.pending[:n])
		l.advance(n)
		l.grow(n, took)
		l.release(true)
	case ctx.Err() == nil:
		l.fail(ctx, n, classify(err))
	}
}

// removeInvalid sets the invalid ones among the first n pending messages aside, and returns the
// number of the others.
func (l *loop) removeInvalid(ctx context.Context, n int, invalid []error) int {
	if invalid == nil {
		return n
	}
	kept := 0
	for i, m := range l.pending[:n] {
		if invalid[i] != nil {
			l.setAside(ctx, m, shoal.Refusal{Reason: invalid[i].Error()})
		} else {
			l.pending[kept] = m
			kept++
		}
	}
	l.pending = slices.Delete(l.pending, kept, n)
	l.suspect = max(l.suspect-(n-kept), 0)
	return kept
}

func (l *loop) accept(batch []shoal.Message) {
	for i := range batch {
		batch[i].Acknowledge()
		l.refusals.forget(&batch[i])
	}
	l.answered()
}

// advance removes the first n pending messages.
func (l *loop) advance(n int) {
	l.pending = l.pending[n:]
	l.suspect = max(l.suspect-n, 0)
}

// grow allows larger batches after n messages were accepted in some time.
func (l *loop) grow(n int, took time.Duration) {
	l.step = min(2*l.step, l.Batch)
	switch {
	case took < l.Timeout/3:
		l.fit = max(l.fit, 2*n)
	case took < l.Timeout*3/4: // the time may not depend on the number of messages
		l.fit = max(l.fit, n+n/8+1)
	}
}

// fail acts on the error of an attempt with the first n pending messages.
func (l *loop) fail(ctx context.Context, n int, e *Error) {
	switch {
	case e.Kind == Unavailable:
		l.backOff(ctx, e)
		l.failed.retried = time.Now() // a held message may crash the system each time it goes first
	case e.Kind == TimedOut && n > 1:
		l.fit = max(n/4, 1)
		l.report(e)
	case e.Kind >= Refused || l.failed.countsAsRefusal(&l.pending[0], n):
		if n > 1 {
			l.suspect = n
			return
		}
		l.refuse(ctx, l.pending[0], e)
		l.advance(1)
		l.step, l.suspect = 1, 0
		if len(l.failed.held) == 0 {
			l.answered()
		}
	case l.failed.isNew():
		l.backOffWithinPatience(ctx, e)
	case n > 1:
		l.suspect = n
	default:
		l.hold(e)
	}
}

// refuse makes a dead letter of a message that the system has not accepted.
func (l *loop) refuse(ctx context.Context, m shoal.Message, e *Error) {
	why := e.Refusal()
	l.refusals.add(&m, why)
	l.setAside(ctx, m, why)
}

func (l *loop) setAside(ctx context.Context, m shoal.Message, why shoal.Refusal) {
	DeadLetter(ctx, l.Host, l.DeadLetterTopic, &m, why)
}

// backOff reports a failure, and waits before the next attempt.
func (l *loop) backOff(ctx context.Context, e *Error) {
	if ctx.Err() == nil {
		l.report(e)
		syncx.Sleep(ctx, l.nextPause(e))
	}
}

func (l *loop) nextPause(e *Error) time.Duration {
	return min(max(e.RetryAfter, l.pauses.Next()), l.LongestPause)
}

// report tells the status and the log that the system fails.
func (l *loop) report(e *Error) {
	if l.problems.Set("", e) {
		l.Host.Logger().Warn(l.Away, "error", e.Err) //nolint:sloglint // a constant of the bridge
	}
}

// answered notes that the system has accepted or refused something.
func (l *loop) answered() {
	l.pauses.Reset()
	l.failed.failures = 0
	if l.problems.Clear("") {
		l.Host.Logger().Info(l.Back) //nolint:sloglint // a constant of the bridge
	}
}
