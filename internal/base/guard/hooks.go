package guard

import (
	"errors"
	"log/slog"
	"runtime/debug"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
)

// ErrPanic is the error of a hook that has panicked.
var ErrPanic = errors.New("shoal: panic while serving the client")

// Hooks calls the hooks of one broker, and logs their panics. Any goroutine may use it.
type Hooks struct {
	log    *slog.Logger
	killed atomic.Bool
}

// NewHooks returns Hooks that report panics to log.
func NewHooks(log *slog.Logger) *Hooks { return &Hooks{log: log} }

// Call calls a hook that does not run on the goroutine of a connection, or runs after the
// connection has ended. If the hook panics, Call logs it and returns false.
func (h *Hooks) Call(fn func()) (ok bool) {
	if h.killed.Load() {
		return false
	}
	defer func() {
		if p := recover(); p != nil {
			h.log.Error("panic in a hook", "panic", p, "stack", string(debug.Stack()))
			ok = false
		}
	}()
	fn()
	return true
}

// Ask is Call for a hook that decides. After Kill, it does not decide.
func (h *Hooks) Ask(fn func() error) (err error) {
	switch {
	case h.Call(func() { err = fn() }):
		return err
	case h.killed.Load():
		return errs.ErrClosed
	}
	return ErrPanic
}

// Kill makes the broker call no code of the program from now on, like a process that was killed.
// It is for tests, which then cut its network and shut it down.
func (h *Hooks) Kill() { h.killed.Store(true) }

// IsKilled reports whether Kill was called.
func (h *Hooks) IsKilled() bool { return h.killed.Load() }
