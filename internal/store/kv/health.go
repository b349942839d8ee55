package kv

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
)

// HealthState is the state of a store.
type HealthState uint32

// The states of a store.
const (
	Healthy HealthState = iota // the last commit succeeded
	// failing: the last commit failed. Waiters continue to wait.
	failing
	// RefusingWrites: commits have failed for too long. Messages that must be stored are refused,
	// and nobody waits.
	RefusingWrites
)

const (
	// FailureTimeout is how long messages and CONNECTs wait for a shared store that fails, before
	// they are refused.
	FailureTimeout = 5 * time.Second
	// RetryInterval is the first pause after a failed commit; it grows to MaxRetryInterval. If a
	// store fails again within stablePeriod after it has recovered, the pause is not reset, so that
	// an unreliable store does not cause an attempt and a log line all the time.
	RetryInterval = 200 * time.Millisecond
	// MaxRetryInterval is the longest pause after a failed commit.
	MaxRetryInterval = time.Second
	stablePeriod     = 10 * time.Second
)

var errStoreHangs = errors.New("the commit has not returned in time")

// health has the state of a store. The Writer calls fails and refuses at any time, and
// all other methods with its lock held.
type health struct {
	log     *slog.Logger
	timeout time.Duration // from the first failure until messages are refused

	phase   atomic.Uint32
	refused atomic.Uint64 // number of messages, since the failure began

	since     time.Time     // when the failure began; zero while the store works
	recovered time.Time     // when the last failure ended
	pause     time.Duration // before the next attempt
	tries     int
	err       error       // of the last attempt, while the failure lasts
	advice    string      // that of the last error which had any, while the failure lasts
	expiry    *time.Timer // runs until timeout is over
}

// fails reports whether the last commit failed.
func (h *health) fails() bool { return HealthState(h.phase.Load()) != Healthy }

// refuses reports whether messages that must be stored are refused.
func (h *health) refuses() bool { return HealthState(h.phase.Load()) == RefusingWrites }

// failed records a failed commit, which had started at began. expired is called when the timeout is
// over. The caller must call tell after it has released the lock; it logs the failure if it is the
// first one, or has new advice.
func (h *health) failed(began time.Time, err error, expired func()) (tell func()) {
	h.tries++
	h.err = err
	earlier := h.advice
	if e, ok := errors.AsType[*errs.AdviceError](err); ok {
		h.advice = e.Text
	} else if isNoSpace(err) {
		h.advice = ""
	}
	if !h.since.IsZero() {
		h.pause = min(2*h.pause, MaxRetryInterval)
		if time.Since(h.since) >= h.timeout {
			h.phase.Store(uint32(RefusingWrites))
		}
		if h.advice != earlier {
			return func() { h.log.Error("the store still fails", "error", err) }
		}
		return func() {}
	}
	h.since = began
	if time.Since(h.recovered) > stablePeriod {
		h.pause = RetryInterval
	}
	h.phase.Store(uint32(failing))
	if left := h.timeout - time.Since(began); left > 0 {
		h.expiry = time.AfterFunc(left, expired)
	} else {
		h.phase.Store(uint32(RefusingWrites))
	}
	timeout := h.timeout
	return func() {
		h.log.Error("the store fails; messages that must be stored wait, and are refused after "+
			"the timeout", "timeout", timeout, "error", err)
	}
}

// refuse starts to refuse messages before the timeout is over. It returns false if the store works.
func (h *health) refuse() bool {
	if h.since.IsZero() {
		return false
	}
	h.phase.Store(uint32(RefusingWrites))
	return true
}

// works records a successful commit. The caller must call tell after it has released the lock; it
// logs the end of a failure.
func (h *health) works() (tell func()) {
	if h.since.IsZero() {
		return func() {}
	}
	h.stop()
	lasted := time.Since(h.since).Round(time.Millisecond)
	tries := h.tries
	refused := h.refused.Swap(0)
	h.since = time.Time{}
	h.recovered = time.Now()
	h.tries = 0
	h.err = nil
	h.advice = ""
	h.phase.Store(uint32(Healthy))
	return func() {
		h.log.Info("the store works again", "failed_for", lasted, "tries", tries,
			"refused", refused)
	}
}

func (h *health) stop() {
	if h.expiry != nil {
		h.expiry.Stop()
		h.expiry = nil
	}
}
