// Package guard calls the code of the program, so that a panic in it does not end the broker.
package guard

import (
	"errors"
	"log/slog"
	"runtime/debug"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
)

// ErrPanic is the error of code that has panicked.
var ErrPanic = errors.New("shoal: panic while serving the client")

// Guard belongs to one broker. Its methods may be called concurrently.
type Guard struct {
	log    *slog.Logger
	killed atomic.Bool
}

// New returns a Guard that reports panics to log.
func New(log *slog.Logger) *Guard { return &Guard{log: log} }

// Call calls a hook that does not run on the goroutine of a connection, or runs after the
// connection has ended. If the hook panics, Call logs it and returns false.
func (g *Guard) Call(fn func()) (ok bool) {
	if g.killed.Load() {
		return false
	}
	defer func() {
		if p := recover(); p != nil {
			g.log.Error("panic in a hook", "panic", p, "stack", string(debug.Stack()))
			ok = false
		}
	}()
	fn()
	return true
}

// Ask is Call for a hook that decides. After Kill, it does not decide.
func (g *Guard) Ask(fn func() error) (err error) {
	switch {
	case g.Call(func() { err = fn() }):
		return err
	case g.killed.Load():
		return errs.ErrClosed
	}
	return ErrPanic
}

// Kill makes the broker call no code of the program from now on, like a process that was killed.
// It is for tests, which then cut its network and shut it down.
func (g *Guard) Kill() { g.killed.Store(true) }

// IsKilled reports whether Kill was called.
func (g *Guard) IsKilled() bool { return g.killed.Load() }
