package guard

import (
	"fmt"
	"log/slog"
	"runtime/debug"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Driver turns the panics of one driver into errors. A driver may be called for every message, so
// at most one stack is logged in a minute.
type Driver struct {
	Name string // of its interface, such as "Storage"
	Log  *slog.Logger

	logged syncx.Seldom
}

// Recover must be deferred. After a panic it sets *err, unless err is nil.
func (d *Driver) Recover(err *error) {
	p := recover() //nolint:revive // this function is the deferred one
	if p == nil {
		return
	}
	failure := d.Report(p)
	if err != nil {
		*err = failure
	}
}

// Report logs a panic that the caller has recovered, and returns it as an error.
func (d *Driver) Report(p any) error {
	if d.logged.Due(time.Minute) {
		d.Log.Error("panic in a driver", "driver", d.Name, "panic", p, "stack", string(debug.Stack()))
	}
	return fmt.Errorf("panic in the %s: %v", d.Name, p)
}

// AsError must be deferred. It turns a panic into *err, for a caller that reports its errors.
func AsError(err *error) {
	if p := recover(); p != nil { //nolint:revive // this function is the deferred one
		*err = fmt.Errorf("panic: %v", p)
	}
}
