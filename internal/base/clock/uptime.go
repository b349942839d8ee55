package clock

import (
	"sync"
	"sync/atomic"
	"time"
)

// resolution is the shortest suspend or jump that an Uptime notices. It is above the noise of two
// readings, and below the margin of a lease.
const resolution = 25 * time.Millisecond

// Simulation lets a test change the clocks of a machine. It returns how far the wall clock is ahead
// of time.Now, and for how long the machine has been suspended. A suspend must add to both.
type Simulation func() (ahead, suspended time.Duration)

// Uptime measures time that goes on while the machine is suspended.
//
// Go's monotonic clock stands still during a suspend, and on some hypervisors while a virtual
// machine is paused. A lease or an expiry that is counted with it outlives its real end. An Uptime
// adds the time that the monotonic clock has missed.
//
// A suspend moves the wall clock away from the monotonic clock, and time.Now reads both. So an
// Uptime asks the system about suspends only when their difference has changed. Under synctest an
// Uptime follows the virtual time. It measures the time since its creation. Its methods may be
// called concurrently.
type Uptime struct {
	began      time.Time
	wallBegan  time.Time  // see Began
	simulation Simulation // nil outside of tests

	mu   sync.Mutex // held to replace last
	last atomic.Pointer[uptimeState]
}

// uptimeState is what an Uptime has found out when it last compared the clocks of the machine.
type uptimeState struct {
	offsets
	suspended time.Duration // the sum of all suspends
	skipped   time.Duration // the sum of all suspends and forward jumps
	skippedAt time.Time     // when skipped has last grown
}

// offsets says how far two other clocks are ahead of the monotonic clock. Only changes matter.
type offsets struct{ wall, boot time.Duration }

// NewUptime returns an Uptime that starts now. simulation may be nil.
func NewUptime(simulation Simulation) *Uptime {
	c := &Uptime{began: time.Now(), simulation: simulation}
	c.wallBegan = c.began.Add(c.wallOffset(c.began)).Round(0)
	c.last.Store(&uptimeState{offsets: c.measure()})
	return c
}

// Began returns the time of the wall clock from which Elapsed counts. Add Elapsed to this time.
// A separate reading of the clock is off by as long as the thread was interrupted in between.
func (c *Uptime) Began() time.Time { return c.wallBegan }

// Elapsed returns the time that has passed, including suspends. Setting the wall clock does not
// change it. Only Linux tells of a suspend; elsewhere, Elapsed is the monotonic clock.
func (c *Uptime) Elapsed() time.Duration { return c.elapsedAt(time.Now()) }

// elapsedAt is Elapsed for a caller that has just called time.Now.
func (c *Uptime) elapsedAt(now time.Time) time.Duration {
	return now.Sub(c.began) + c.stateAt(now).suspended
}

// MaxElapsed returns the longest time that may have passed, which is what a lease must count. It is
// Elapsed plus each forward jump of the wall clock, because such a jump may be the only sign of a
// pause. It never goes back.
func (c *Uptime) MaxElapsed() time.Duration {
	now := time.Now()
	return now.Sub(c.began) + c.stateAt(now).skipped
}

// HasSkippedSince reports whether there may have been a suspend or a forward jump since t, which is
// a result of time.Now.
func (c *Uptime) HasSkippedSince(t time.Time) bool {
	s := c.stateAt(time.Now())
	return s.skipped > 0 && !t.After(s.skippedAt)
}

// Deadline is the end of a lease, by MaxElapsed. The zero value has passed.
type Deadline struct {
	clock *Uptime
	end   time.Duration
}

// After returns the end of a lease that starts now.
func (c *Uptime) After(d time.Duration) Deadline { return Deadline{c, c.MaxElapsed() + d} }

// HasPassed reports whether the lease may have ended.
func (d Deadline) HasPassed() bool { return d.clock == nil || d.clock.MaxElapsed() >= d.end }

func (c *Uptime) stateAt(now time.Time) *uptimeState {
	s := c.last.Load()
	if (c.wallOffset(now) - s.wall).Abs() < resolution {
		return s
	}
	return c.update()
}

// update finds out why the wall clock has moved away from the monotonic clock.
func (c *Uptime) update() *uptimeState {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := *c.last.Load()
	now := c.measure()
	slept := max(0, (now.boot - s.boot).Round(resolution)) // without the noise of the readings
	s.suspended += slept
	if skipped := max(slept, now.wall-s.wall); skipped >= resolution {
		s.skipped += skipped
		s.skippedAt = time.Now()
	}
	s.offsets = now
	c.last.Store(&s)
	return &s
}

// measure reads the clocks one after another. It repeats that if the thread was interrupted in
// between, because the delay would look like a jump.
func (c *Uptime) measure() offsets {
	for {
		before := time.Now()
		o := offsets{wall: c.wallOffset(time.Now()), boot: c.bootOffset()}
		if time.Since(before) < resolution/5 {
			return o
		}
	}
}

func (c *Uptime) wallOffset(now time.Time) time.Duration {
	offset := time.Duration(now.UnixNano()-c.began.UnixNano()) - now.Sub(c.began)
	if c.simulation != nil {
		ahead, _ := c.simulation()
		offset += ahead
	}
	return offset
}

func (c *Uptime) bootOffset() (offset time.Duration) {
	// The virtual time of synctest has no monotonic reading, and nothing to do with the machine.
	isVirtual := c.began == c.began.Round(0) // Equal would ignore that reading
	if boot, ok := sinceBoot(); ok && !isVirtual {
		offset = boot - time.Since(c.began)
	}
	if c.simulation != nil {
		_, suspended := c.simulation()
		offset += suspended
	}
	return offset
}
