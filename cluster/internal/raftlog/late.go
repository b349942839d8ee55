package raftlog

import (
	"log/slog"
	"time"
)

// lateness finds out whether a lease has ended because this process did not get a processor. That
// would otherwise look like a fault of the network. Only the goroutine of renew uses it.
type lateness struct {
	lease time.Duration // Config.LeaseDuration
	log   *slog.Logger

	held       bool          // there was a lease at the last check
	checked    time.Time     // the last check
	lateAt     time.Time     // the last check that was late
	lateBy     time.Duration // by how much, at least
	quietUntil time.Time
}

// check is called before each renewal. In a process that runs on time, at most the time limit of a
// renewal lies between two calls.
func (w *lateness) check(now time.Time, held bool) {
	late := now.Sub(w.checked) - renewTimeout(w.lease)
	if w.held && late > w.lease/renewals {
		w.lateAt = now
		w.lateBy = late
	}
	lost := w.held && !held
	w.held = held
	w.checked = now
	if !lost || now.Sub(w.lateAt) > w.lease || now.Before(w.quietUntil) {
		return
	}
	w.quietUntil = now.Add(time.Minute)
	w.log.Warn("this node has lost its lease, because its process was too busy or suspended",
		"late", w.lateBy.Round(time.Millisecond), "lease", w.lease,
		"remedy", "give it more processors; a Go application can also raise cluster.Config.LeaseDuration")
}
