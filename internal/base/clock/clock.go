// Package clock has the two times of a broker.
//
// Messages, sessions and wills expire by the steady time, in which their deadlines are stored too.
// It does not change when somebody sets the system clock. Users see the wall time, which is the
// steady time plus the sum of all such changes, the correction.
//
// Both come from a Source, which reads the system clock once and then advances steadily. So a
// restart makes the Source jump by the changes since it began. The broker stores the correction,
// and subtracts it from a Source that has begun later.
package clock

import (
	"encoding/binary"
	"sync/atomic"
	"time"
)

// Source is the clock of a process, or the common clock of a cluster. All times in this package are
// Unix nanoseconds.
type Source struct {
	Now func() int64
	// Began returns when the Source has begun, by its own time. System reads the system clock. Both
	// are nil for a cluster that does not tell, whose time is never corrected.
	Began, System func() int64
}

// TestOffset is added to the system clock by Local, so that a test can set that clock.
var TestOffset atomic.Int64

// Local returns the Source of a process.
func Local(began time.Time) Source {
	at := began.UnixNano() + TestOffset.Load()
	return Source{
		Now:    func() int64 { return at + int64(time.Since(began)) },
		Began:  func() int64 { return at },
		System: func() int64 { return time.Now().UnixNano() + TestOffset.Load() },
	}
}

// Handle gives the Source of the public type that embeds it to Of, without an exported method.
type Handle struct{ source Source }

// NewHandle returns the Handle for a Source.
func NewHandle(s Source) Handle { return Handle{s} }

func (h *Handle) clockSource() Source { return h.source }

// Of returns the Source of a value that embeds a Handle, and otherwise the zero Source.
func Of(v any) Source {
	if h, ok := v.(interface{ clockSource() Source }); ok {
		return h.clockSource()
	}
	return Source{}
}

// The correction is stored in this record of a table, from format level Level on.
const (
	Table = "shoal.clock"
	Key   = "correction"
	Level = 7
)

// Tolerance is the difference up to which two clocks count as the same.
const Tolerance = 2 * time.Second

// Refresh is the age at which a record is stale. A restart may set the steady time back by that.
const Refresh = time.Minute

// record is what the broker stores when the system clock has been set.
type record struct {
	At         int64 // the steady time does not go back beyond it
	Correction int64
	// Began identifies the Source of that moment, and Lead is how far it is ahead of the steady
	// time.
	Began, Lead int64
}

func (r *record) isOf(began int64) bool {
	return time.Duration(began-r.Began).Abs() < time.Millisecond
}

// Clock has the steady time and the wall time. Its methods may be called concurrently.
type Clock struct {
	Source Source
	last   atomic.Pointer[record] // nil if the system clock was never set
}

// offsets returns how far the Source and the wall time are ahead of the steady time.
func (c *Clock) offsets() (lead, correction int64) {
	r := c.last.Load()
	if r == nil {
		return 0, 0
	}
	began := c.Source.Began()
	if r.isOf(began) {
		return r.Lead, r.Correction
	}
	// Some machines begin with the wrong clock each time. If it is behind, the steady time must not
	// go back. If it is ahead, that looks like a long stop, so the shorter stop is assumed.
	most := began - r.At
	lead = min(r.Correction, most)
	if r.Lead <= most {
		lead = max(lead, r.Lead)
	}
	return lead, lead
}

// Steady converts a time of the Source to the steady time.
func (c *Clock) Steady(source int64) int64 {
	lead, _ := c.offsets()
	return source - lead
}

// Now returns the steady time.
func (c *Clock) Now() int64 { return c.Steady(c.Source.Now()) }

// Correction returns how far the wall time is ahead of the steady time.
func (c *Clock) Correction() int64 {
	_, correction := c.offsets()
	return correction
}

// Wall returns the wall time.
func (c *Clock) Wall() int64 { return c.Now() + c.Correction() }

// Show converts a steady time for users. 0 stands for none.
func (c *Clock) Show(steady int64) time.Time {
	if steady == 0 {
		return time.Time{}
	}
	return time.Unix(0, steady+c.Correction())
}

// Needed returns the correction with which the wall time would be that of the system clock.
func (c *Clock) Needed() int64 {
	if c.Source.System == nil {
		return 0
	}
	return c.Source.System() - c.Now()
}

// Skew returns how far the system clock is ahead of the wall time, or 0 within the Tolerance.
func (c *Clock) Skew() time.Duration {
	if skew := time.Duration(c.Needed() - c.Correction()); skew.Abs() > Tolerance {
		return skew
	}
	return 0
}

// Encode returns the record for a new correction, which takes effect with Load.
func (c *Clock) Encode(correction int64) []byte {
	lead, _ := c.offsets()
	r := record{At: c.Now(), Correction: correction, Began: c.Source.Began(), Lead: lead}
	if last := c.last.Load(); last != nil && lead == correction {
		r.At = last.At // a cluster may yet adopt the time of a node that has begun a little earlier
	}
	b, _ := binary.Append(nil, binary.BigEndian, r) // all fields have a fixed size
	return b
}

// Load takes the stored record. It ignores an empty one.
func (c *Clock) Load(stored []byte) {
	r := new(record)
	if _, err := binary.Decode(stored, binary.BigEndian, r); err == nil && c.Source.Began != nil {
		c.last.Store(r)
	}
}

// IsStale reports whether the record should be stored again with the present time. That is so while
// the next Source may begin with either the wrong or the corrected clock.
func (c *Clock) IsStale() bool {
	r := c.last.Load()
	if r == nil || r.Lead == r.Correction {
		return false
	}
	return !r.isOf(c.Source.Began()) || c.Now()-r.At >= int64(Refresh)
}
