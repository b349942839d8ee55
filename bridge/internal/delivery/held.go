package delivery

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A system that fails mostly does so for all messages, and then they should wait in their order.
// But one that crashes on a message gives the same answer. So when it has failed for a while, each
// message is tried alone once, and held if it fails. The first held message is repeated with
// growing pauses, and before newer ones are tried. If another message is accepted and the first
// still fails, the system is known to fail at bad messages, and its failures count as refusals for
// a time.

const (
	// patience and patientAttempts are how long and how often a batch is tried, at least, before
	// others are.
	patience        = 2 * time.Second
	patientAttempts = 3
	// roundInterval is the time for which new messages are collected while others are held.
	roundInterval = time.Second
	// refusalTime is how long failures count as refusals.
	refusalTime = time.Minute
	// outagePatience is how long held messages may leave no space for others. Nothing but another
	// message can show that they are all bad, and that the system is not down.
	outagePatience = 10 * time.Minute
	// maxHeld and maxHeldBytes are the defaults of what a subscription may leave unacknowledged.
	maxHeld      = 1024
	maxHeldBytes = 16 << 20
)

// failureState is what the loop knows about failures that a message may have caused.
type failureState struct {
	failures int       // since the system has last accepted or refused something
	since    time.Time // of the first of them

	held  []shoal.Message
	bytes int       // of their payloads
	first time.Time // when the first was held
	err   *Error    // the last failure of one of them

	retried time.Time // when the first was last tried
	turn    int       // counts the retries of the others
	// confirming is set if the first pending message was held, and another has been accepted since.
	confirming  bool
	refuseUntil time.Time
}

// isNew notes a failure, and reports whether it is too early to try other messages.
func (d *failureState) isNew() bool {
	if d.failures == 0 {
		d.since = time.Now()
	}
	d.failures++
	return len(d.held) == 0 && (d.failures < patientAttempts || time.Since(d.since) < patience)
}

// backOffWithinPatience is backOff after a failure that is new. If the batch has had enough
// attempts, the pause ends with the timeout, so that a bad message holds the others up no longer.
func (l *loop) backOffWithinPatience(ctx context.Context, e *Error) {
	l.report(e)
	pause := l.nextPause(e)
	if l.failed.failures >= patientAttempts {
		left := patience - time.Since(l.failed.since)
		pause = min(pause, max(left, e.RetryAfter))
	}
	syncx.Sleep(ctx, pause)
}

// countsAsRefusal reports whether the failure of n messages, of which m is the first, counts as a
// refusal. It does for a dead letter, which need not be held because it is kept anyway.
func (d *failureState) countsAsRefusal(m *shoal.Message, n int) bool {
	if d.confirming && n == 1 {
		d.confirming = false
		d.refuseUntil = time.Now().Add(refusalTime)
	}
	_, resent := m.Refusal()
	return resent || time.Now().Before(d.refuseUntil)
}

// hold holds the first pending message, which has failed alone.
func (l *loop) hold(e *Error) {
	d := &l.failed
	m := l.pending[0]
	if len(d.held) == 0 {
		d.first, d.retried = time.Now(), time.Now()
	}
	d.held = append(d.held, m)
	d.bytes += len(m.Payload)
	d.err = e
	l.advance(1)
	l.step, l.suspect = 1, 0
	l.report(e)
}

// release makes the held messages the first pending ones, after a message was accepted. overtaken
// says that this was a later one than all of them, or than the first.
func (l *loop) release(overtaken bool) {
	d := &l.failed
	d.confirming = overtaken && len(d.held) > 0
	if len(d.held) > 0 {
		l.pending = append(d.held, l.pending...)
		l.step = 1
		l.suspect = 0
		d.held = nil
		d.bytes = 0
	}
}

// fillBehindHeld is fill while messages are held. If there is no new one, it waits until the next
// retry is due, or one arrives.
func (l *loop) fillBehindHeld(ctx context.Context) error {
	d := &l.failed
	full := len(d.held) >= min(cmp.Or(l.Subscription.Buffer, maxHeld), maxHeld) ||
		d.bytes >= cmp.Or(l.Subscription.BufferBytes, maxHeldBytes)/2
	if full && time.Since(d.first) > outagePatience {
		for _, m := range d.held { // such letters are never dropped
			l.setAside(ctx, m, shoal.Refusal{Reason: d.err.Error(), Retry: shoal.RetryAlways})
		}
		d.held = nil
		d.bytes = 0
		return nil
	}
	if !full {
		if err := l.gatherWithin(ctx, 0); err != nil || len(l.pending) > 0 {
			return err
		}
	}
	d.retried = time.Time{}
	pause := l.nextPause(d.err)
	if full {
		syncx.Sleep(ctx, pause)
		return nil
	}
	collecting := min(pause, max(roundInterval, d.err.RetryAfter))
	syncx.Sleep(ctx, collecting)
	return l.gatherWithin(ctx, pause-collecting)
}

func (l *loop) gatherWithin(ctx context.Context, d time.Duration) error {
	first, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return l.gather(ctx, first)
}

// retryHeld tries the first held message if that is due. If there is no new message that could show
// that the system works, it tries the other held ones in turn, because the first may be bad.
func (l *loop) retryHeld(ctx context.Context) {
	d := &l.failed
	if len(d.held) == 0 || time.Since(d.retried) < roundInterval {
		return
	}
	if l.retry(ctx, 0) && len(l.pending) == 0 && len(d.held) > 1 {
		d.turn++
		l.retry(ctx, 1+d.turn%(len(d.held)-1))
	}
	d.retried = time.Now()
}

// retry sends one held message, and reports whether it has failed again.
func (l *loop) retry(ctx context.Context, i int) (failed bool) {
	d := &l.failed
	m := d.held[i]
	invalid, err := l.sink.Send(ctx, d.held[i:i+1])
	if ctx.Err() != nil && err != nil {
		return false
	}
	if invalid == nil && err != nil && classify(err).Kind < Refused {
		d.err = classify(err)
		l.report(d.err)
		return d.err.Kind != Unavailable
	}
	d.held = slices.Delete(d.held, i, i+1)
	d.bytes -= len(m.Payload)
	switch {
	case invalid != nil:
		l.setAside(ctx, m, shoal.Refusal{Reason: invalid[0].Error()})
	case err != nil:
		l.refuse(ctx, m, classify(err))
		l.answered()
	default:
		l.accept([]shoal.Message{m})
	}
	l.release(i > 0 && invalid == nil && err == nil)
	return false
}
