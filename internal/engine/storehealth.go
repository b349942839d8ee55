package engine

import (
	"errors"
	"log/slog"
	"sync/atomic"
	"time"
)

// storePhase is the state of a store.
type storePhase uint32

const (
	storeWorks storePhase = iota // the last commit succeeded
	// storeFails: the last commit failed. Waiters continue to wait.
	storeFails
	// storeRefuses: commits have failed for too long. Messages that must be stored are refused,
	// and nobody waits.
	storeRefuses
)

const (
	// storePatience is how long messages and CONNECTs wait for a shared store that fails, before
	// they are refused.
	storePatience = 5 * time.Second
	// The pause after a failed commit grows from storeRetry to storeRetryMost. If a store fails
	// again within storeCalm after it has recovered, the pause is not reset, so that an
	// unreliable store does not cause an attempt and a log line every moment.
	storeRetry     = 200 * time.Millisecond
	storeRetryMost = time.Second
	storeCalm      = 10 * time.Second
)

var errStoreHangs = errors.New("the commit has not returned in time")

// storeHealth keeps the state of a store. The journal calls fails and refuses at any time, and
// all other methods with its lock held.
type storeHealth struct {
	log      *slog.Logger
	patience time.Duration // from the first failure until messages are refused

	phase   atomic.Uint32
	refused atomic.Uint64 // number of messages, since the failure began

	since     time.Time     // when the failure began; zero while the store works
	recovered time.Time     // when the last failure ended
	pause     time.Duration // before the next attempt
	tries     int
	expiry    *time.Timer // runs until patience is over
}

// fails reports whether the last commit failed.
func (h *storeHealth) fails() bool { return storePhase(h.phase.Load()) != storeWorks }

// refuses reports whether messages that must be stored are refused.
func (h *storeHealth) refuses() bool { return storePhase(h.phase.Load()) == storeRefuses }

// failed records a failed commit, which had begun at began. expired is called when patience is
// over. The caller must call tell after it has released the lock; it logs the failure if it is
// the first one.
func (h *storeHealth) failed(began time.Time, err error, expired func()) (tell func()) {
	h.tries++
	if !h.since.IsZero() {
		h.pause = min(2*h.pause, storeRetryMost)
		if time.Since(h.since) >= h.patience {
			h.phase.Store(uint32(storeRefuses))
		}
		return func() {}
	}
	if h.since = began; time.Since(h.recovered) > storeCalm {
		h.pause = storeRetry
	}
	h.phase.Store(uint32(storeFails))
	if left := h.patience - time.Since(began); left > 0 {
		h.expiry = time.AfterFunc(left, expired)
	} else {
		h.phase.Store(uint32(storeRefuses))
	}
	patience := h.patience
	return func() {
		h.log.Error("the store fails; messages that must be stored wait, and are refused after the time in patience",
			"patience", patience, "error", err)
	}
}

// refuse starts to refuse messages before patience is over. It returns false if the store works.
func (h *storeHealth) refuse() bool {
	if h.since.IsZero() {
		return false
	}
	h.phase.Store(uint32(storeRefuses))
	return true
}

// works records a successful commit. The caller must call tell after it has released the lock; it
// logs the end of a failure.
func (h *storeHealth) works() (tell func()) {
	if h.since.IsZero() {
		return func() {}
	}
	h.stop()
	lasted, tries, refused := time.Since(h.since).Round(time.Millisecond), h.tries,
		h.refused.Swap(0)
	h.since, h.recovered, h.tries = time.Time{}, time.Now(), 0
	h.phase.Store(uint32(storeWorks))
	return func() {
		h.log.Info("the store works again", "failed_for", lasted, "tries", tries,
			"refused", refused)
	}
}

func (h *storeHealth) stop() {
	if h.expiry != nil {
		h.expiry.Stop()
		h.expiry = nil
	}
}
