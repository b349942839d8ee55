package bridges

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
)

// A bridge that has failed is restarted after firstRestart. The pause doubles after each
// further failure, up to longestRestart. It is reset when the bridge has run for
// longestRestart.
const (
	firstRestart   = 500 * time.Millisecond
	longestRestart = 30 * time.Second
)

// bind calls Bind. It returns an error if that panics.
func (h *Host) bind() error {
	return guard.Call(h.log, func() error {
		h.bridge.Bind(h)
		return nil
	})
}

// run runs the bridge, and restarts it after errors, until the broker stops.
func (h *Host) run(ctx context.Context) {
	pause := firstRestart
	for ctx.Err() == nil {
		began := time.Now()
		err := h.once(ctx)
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, errs.ErrTakenOver):
			h.log.Info("the bridge now runs on another node")
			h.setFailure(nil)
			continue
		default:
			if err == nil {
				err = errors.New("shoal: Run has returned before its context has ended")
			}
			if time.Since(began) >= longestRestart {
				pause = firstRestart
			}
			wait := pause/2 + rand.N(pause/2)
			h.log.Warn("a bridge has failed and will be restarted", "error", err, "pause", wait)
			h.setFailure(err)
			h.enter(Failed, err)
			select {
			case <-time.After(wait):
			case <-ctx.Done():
			}
			pause = min(2*pause, longestRestart)
		}
	}
	h.enter(Stopped, nil)
}

// once runs the bridge until it returns, and closes its subscription.
func (h *Host) once(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			h.log.Error("panic in a bridge", "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("shoal: panic in the bridge: %v", p)
		}
		h.holdSubscription(nil, nil)
	}()
	if h.bindErr != nil {
		return fmt.Errorf("shoal: Bind: %w", h.bindErr)
	}
	h.log.Info("bridge started")
	h.enter(Running, nil)
	return h.bridge.Run(ctx)
}
