package syncx

import (
	"sync"
	"time"
)

// Deadline is a time limit that can change while a goroutine waits for it, as that of a net.Conn.
type Deadline struct {
	mu    sync.Mutex
	timer *time.Timer
	past  chan struct{} // closed when the limit has passed
}

// NewDeadline returns a Deadline without a limit.
func NewDeadline() *Deadline { return &Deadline{past: make(chan struct{})} }

// Set changes the limit. The zero time means no limit.
func (d *Deadline) Set(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
	select {
	case <-d.past:
		d.past = make(chan struct{})
	default:
	}
	if t.IsZero() {
		return
	}
	past := d.past
	wait := time.Until(t)
	if wait <= 0 {
		close(past)
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(wait, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.timer == timer {
			close(past)
		}
	})
	d.timer = timer
}

// Passed returns a channel that is closed when the limit has passed.
func (d *Deadline) Passed() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.past
}

// Stop releases the timer. A limit that has not passed yet never does.
func (d *Deadline) Stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}
