package wiring

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
)

// The shortest and the longest pause before a bridge that has failed is restarted.
const (
	firstRestart   = 500 * time.Millisecond
	longestRestart = 30 * time.Second
)

// bind calls Bind. It returns an error if that panics.
func (h *BridgeHost) bind() error {
	return guard.Call(h.log, func() error {
		h.bridge.Bind(h)
		return nil
	})
}

// run runs the bridge, and restarts it after errors, until the broker stops.
func (h *BridgeHost) run(ctx context.Context) {
	guard.Supervisor{
		FirstPause: firstRestart, LongestPause: longestRestart, Failed: h.fail,
	}.Run(ctx, func() error {
		err := h.once(ctx)
		for errors.Is(err, errs.ErrTakenOver) && ctx.Err() == nil {
			h.log.Info("the bridge now runs on another node")
			h.setFailure(nil)
			err = h.once(ctx)
		}
		if errors.Is(err, errs.ErrClosed) && errors.Is(h.b.Running(), errs.ErrClosed) {
			return nil // a bridge on standby learns of the stop before ctx ends
		}
		return cmp.Or(err, errReturned)
	})
	h.enter(BridgeStopped, nil)
}

var errReturned = errors.New("shoal: Run has returned before its context has ended")

func (h *BridgeHost) fail(err error, pause time.Duration) {
	h.log.Warn("a bridge has failed and will be restarted", "error", err, "pause", pause)
	h.setFailure(err)
	h.enter(BridgeFailed, err)
}

// once runs the bridge until it returns, and closes its subscription.
func (h *BridgeHost) once(ctx context.Context) error {
	defer h.holdSubscription(nil, nil)
	if h.bindErr != nil {
		return fmt.Errorf("shoal: Bind: %w", h.bindErr)
	}
	h.log.Info("bridge started")
	h.enter(BridgeRunning, nil)
	return guard.Call(h.log, func() error { return h.bridge.Run(ctx) })
}
