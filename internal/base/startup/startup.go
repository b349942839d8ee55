// Package startup lets the methods of an extension wait until its service has loaded its data. An
// extension is created before its broker, so a method may be called before there is one.
package startup

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
)

// patience is how long Await waits for a broker, which another goroutine may be creating.
const patience = 5 * time.Second

var errOtherBroker = errors.New("it belongs to another broker; create one for each")

// State says how far an extension has come. Its methods may be called concurrently.
type State struct {
	noBroker error
	expected atomic.Bool
	broker   any // set once, by Bind
	bind     sync.Once
	load     sync.Once
	stop     sync.Once
	loaded   chan struct{}
	stopped  chan struct{}
}

// New returns a State. noBroker tells the program how to give the extension to a broker.
func New(noBroker error) *State {
	return &State{noBroker: noBroker, loaded: make(chan struct{}), stopped: make(chan struct{})}
}

// Expect notes that a broker is going to run the service.
func (s *State) Expect() { s.expected.Store(true) }

// IsExpected reports whether Expect was called.
func (s *State) IsExpected() bool { return s.expected.Load() }

// Bind begins each run of the service. At the first one it calls prepare, and arranges that the
// State is stopped when ctx ends.
func (s *State) Bind(ctx context.Context, broker any, prepare func()) error {
	s.bind.Do(func() {
		s.broker = broker
		prepare()
		context.AfterFunc(ctx, s.SetStopped)
	})
	if s.broker != broker {
		return errOtherBroker
	}
	return nil
}

// SetLoaded ends the wait of Await.
func (s *State) SetLoaded() { s.load.Do(func() { close(s.loaded) }) }

// SetStopped notes that the service has ended, or will never run.
func (s *State) SetStopped() { s.stop.Do(func() { close(s.stopped) }) }

// Stopped returns a channel that is closed by SetStopped.
func (s *State) Stopped() <-chan struct{} { return s.stopped }

// Await returns nil once SetLoaded has been called, also after the service has ended.
func (s *State) Await(ctx context.Context) error {
	select {
	case <-s.loaded:
		return nil
	default: // only now is a timer needed
	}
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for {
		select {
		case <-s.loaded:
			return nil
		case <-s.stopped:
			return errs.ErrClosed
		case <-ctx.Done():
			if !s.IsExpected() {
				return fmt.Errorf("%w: %w", s.noBroker, ctx.Err())
			}
			return ctx.Err()
		case <-timer.C:
			if !s.IsExpected() {
				return s.noBroker
			}
		}
	}
}
