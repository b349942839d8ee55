package inventory

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
)

// startupTimeout is how long Await waits for a broker, which another goroutine may be creating.
const startupTimeout = 5 * time.Second

var errOtherBroker = errors.New("it belongs to another broker; create one for each")

// Startup lets the methods of an extension wait until its service has loaded its data. An extension
// is created before its broker, so a method may be called before there is one. Its methods may be
// called concurrently.
type Startup struct {
	noBroker error
	expected atomic.Bool
	broker   any // set once, by Bind
	bind     sync.Once
	load     sync.Once
	stop     sync.Once
	loaded   chan struct{}
	stopped  chan struct{}
}

// NewStartup returns a Startup. noBroker tells the application how to give the extension to a
// broker.
func NewStartup(noBroker error) *Startup {
	return &Startup{noBroker: noBroker, loaded: make(chan struct{}), stopped: make(chan struct{})}
}

// Expect notes that a broker is going to run the service.
func (s *Startup) Expect() { s.expected.Store(true) }

// IsExpected reports whether Expect was called.
func (s *Startup) IsExpected() bool { return s.expected.Load() }

// Bind starts each run of the service. At the first one it calls prepare, and arranges that the
// State is stopped when ctx ends.
func (s *Startup) Bind(ctx context.Context, broker any, prepare func()) error {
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
func (s *Startup) SetLoaded() { s.load.Do(func() { close(s.loaded) }) }

// SetStopped notes that the service has ended, or will never run.
func (s *Startup) SetStopped() { s.stop.Do(func() { close(s.stopped) }) }

// Stopped returns a channel that is closed by SetStopped.
func (s *Startup) Stopped() <-chan struct{} { return s.stopped }

// Await returns nil once SetLoaded has been called, even after the service has ended.
func (s *Startup) Await(ctx context.Context) error {
	select {
	case <-s.loaded:
		return nil
	default: // only now is a timer needed
	}
	timer := time.NewTimer(startupTimeout)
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
