package clustertest

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal"
)

// runningApplication is a call of Application.Run. It is nil if there is no such function.
type runningApplication struct {
	cancel context.CancelFunc
	ended  chan struct{}
}

// start calls Run for a broker that has started, and calls failed if Run fails before its end.
func (app *Application) start(b *shoal.Broker, failed func(error)) *runningApplication {
	if app.Run == nil {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := app.Run(ctx, b); err != nil && ctx.Err() == nil && !errors.Is(err, shoal.ErrClosed) {
			failed(err)
		}
	}()
	return &runningApplication{cancel: cancel, ended: ended}
}

// stop returns when Application.Run has returned. It may be called again.
func (r *runningApplication) stop() {
	if r != nil {
		r.cancel()
		<-r.ended
	}
}
