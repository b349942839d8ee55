// Package lifecycle knows how far a broker has come: new, starting, running, stopping or stopped.
// It also has the Listeners, which accept connections according to that stage.
//
// A broker passes each stage at most once, in that order, and may skip some. Only its owner has
// the Control. All others get the Stage, which they can read and wait for. No method of the two
// takes another lock than its own, so a caller may hold any.
package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

type state byte

const (
	fresh    state = iota
	starting       // the stored state is being restored, and the cluster opened
	running
	closed // Shutdown has begun
)

func (s state) check() error {
	switch s {
	case fresh, starting:
		return errs.ErrNotStarted
	case running:
		return nil
	}
	return errs.ErrClosed
}

// Stage tells how far a broker has come.
type Stage struct {
	hasRun                   atomic.Bool
	begun, stopping, stopped chan struct{}
	stopErr                  error // set before stopped is closed

	mu       sync.Mutex
	state    state
	startErr error // why the start has failed
}

// Begun returns a channel that is closed when Start has succeeded or failed.
func (s *Stage) Begun() <-chan struct{} { return s.begun }

// Stopping returns a channel that is closed when the Shutdown of a started broker starts.
func (s *Stage) Stopping() <-chan struct{} { return s.stopping }

// Stopped returns a channel that is closed when Shutdown has finished.
func (s *Stage) Stopped() <-chan struct{} { return s.stopped }

// HasRun reports whether the broker runs, or has run.
func (s *Stage) HasRun() bool { return s.hasRun.Load() }

// Running returns nil from the end of Start until Shutdown, and otherwise ErrNotStarted or
// ErrClosed.
func (s *Stage) Running() error { return s.now().check() }

// startingOrRunning is Running, but also returns nil during Start.
func (s *Stage) startingOrRunning() error {
	if now := s.now(); now != starting {
		return now.check()
	}
	return nil
}

func (s *Stage) now() state {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

// startPatience is how long a call waits for a Start that another goroutine is about to make.
const startPatience = time.Second

// awaitStartCall returns the state when Start has been called, or after startPatience.
func (s *Stage) awaitStartCall(ctx context.Context) state {
	if now := s.now(); now != fresh {
		return now
	}
	timer := time.NewTimer(startPatience)
	defer timer.Stop()
	select {
	case <-s.begun:
	case <-s.stopped:
	case <-timer.C:
	case <-ctx.Done():
	}
	return s.now()
}

// AwaitRunning is Running, but waits for a Start that is under way or comes in a moment. Each call
// of the application that needs the stored state or the cluster starts with it.
func (s *Stage) AwaitRunning(ctx context.Context) error {
	if now := s.awaitStartCall(ctx); now != starting {
		return now.check()
	}
	select {
	case <-s.begun:
		return s.Running()
	case <-ctx.Done():
		return &errs.Error{
			ReasonCode: packets.ServerUnavailable, Reason: "the broker is starting",
			Err: errors.Join(errs.ErrNotStarted, ctx.Err()),
		}
	}
}

// Control moves a Stage on. Its callbacks run under the lock, and must not call the Stage.
type Control struct{ *Stage }

// New returns the Control of a broker that has not been started.
func New() Control {
	return Control{&Stage{
		begun: make(chan struct{}), stopping: make(chan struct{}), stopped: make(chan struct{}),
	}}
}

// Start calls prepare and then start, on a goroutine, and returns the result of start. If that has
// not come within patience after ctx has ended, it does not wait longer. After a failure it calls
// undo, and tells whether start has returned. Only the first call starts anything.
func (c Control) Start(ctx context.Context, patience time.Duration, prepare func(),
	start func(context.Context) error, undo func(reason error, returned bool),
) error {
	if err := c.beginStart(prepare); err != nil {
		return err
	}
	var err error
	go func() {
		err = start(ctx)
		close(c.begun)
	}()
	if !await(ctx, c.begun, patience) {
		late := fmt.Errorf("shoal: Start: the storage or the cluster has not answered: %w",
			ctx.Err())
		undo(late, false)
		return late
	}
	if err != nil {
		undo(err, true)
	}
	return err
}

func (c Control) beginStart(prepare func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.state == fresh:
		c.state = starting
		prepare()
		return nil
	case c.startErr != nil:
		return fmt.Errorf("%w: a broker starts only once, so call New again; its Start has failed "+
			"with: %s", errs.ErrClosed, c.startErr.Error())
	}
	return errs.ErrStarted
}

// NoteFailedStart records the reason that further calls of Start name.
func (c Control) NoteFailedStart(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.startErr = reason
}

// BecomeRunning lets the application use the broker, unless Shutdown has
// started.
func (c Control) BecomeRunning() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state == starting {
		c.state = running
		c.hasRun.Store(true)
	}
}

// IfRunning is Running, and calls fn if that is nil. Shutdown does not start meanwhile.
func (c Control) IfRunning(fn func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state == running {
		fn()
	}
	return c.state.check()
}

// Stop calls discard if the broker was never started, and otherwise stop, on a goroutine. Only the
// first call does so, and waits for up to patience after ctx has ended. All return that result, or
// the error of ctx.
func (c Control) Stop(ctx context.Context, patience time.Duration, discard, stop func() error,
) error {
	c.mu.Lock()
	before := c.state
	c.state = closed
	if before == starting || before == running {
		close(c.stopping)
	}
	c.mu.Unlock()
	switch before {
	case fresh:
		c.finish(discard())
		return c.stopErr
	case starting, running:
		go func() { c.finish(stop()) }()
	default:
		patience = 0
	}
	if !await(ctx, c.stopped, patience) {
		return ctx.Err()
	}
	return c.stopErr
}

func (c Control) finish(err error) {
	c.stopErr = err
	close(c.stopped)
}

// await reports whether done is closed, at the latest patience after ctx has ended.
func await(ctx context.Context, done <-chan struct{}, patience time.Duration) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
	}
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}
