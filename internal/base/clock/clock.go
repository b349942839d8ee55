// Package clock has the two times of a broker.
//
// Messages, sessions and wills expire by the steady time, in which their deadlines are stored too.
// It does not change when somebody sets the system clock. Users see the wall time, which is the
// steady time plus the sum of all such changes, the correction.
//
// Both come from a Source, which reads the system clock once and then advances steadily, even while
// the machine is suspended. So a restart makes the Source jump by the changes since it started. The
// broker stores the correction, and subtracts it from a Source that has started later.
//
// The broker also stores the steady time, every few seconds. If it starts with a clock that is
// behind that time, the steady time goes on from there, so that nothing expired comes back.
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
	// Began returns when the Source has started, by its own time. System reads the system clock.
	// Both are nil for a cluster that does not tell, whose time is never corrected.
	Began, System func() int64
	// At is Now for a caller that has just called time.Now. It is nil for a cluster.
	At func(now time.Time) int64
	// Simulation has the clocks of a simulated node. It is nil outside of tests.
	Simulation Simulation
}

// With these a test changes the clocks that Local reads. TestOffset sets the system clock, and
// TestSuspended is for how long the machine has been suspended.
var (
	TestOffset    atomic.Int64
	TestSuspended atomic.Int64
)

func simulation() (ahead, suspended time.Duration) {
	suspended = time.Duration(TestSuspended.Load())
	return time.Duration(TestOffset.Load()) + suspended, suspended
}

func system() int64 {
	ahead, _ := simulation()
	return time.Now().UnixNano() + int64(ahead)
}

// Local returns the Source of a process that has just started.
func Local() Source {
	running := NewUptime(simulation)
	at := running.Began().UnixNano()
	return Source{
		Now:    func() int64 { return at + int64(running.Elapsed()) },
		At:     func(now time.Time) int64 { return at + int64(running.elapsedAt(now)) },
		Began:  func() int64 { return at },
		System: system,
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

// The correction is stored in this record of a table.
const (
	Table = "shoal.clock"
	Key   = "correction"
)

// Tolerance is the difference up to which two clocks count as the same.
const Tolerance = 2 * time.Second

// Refresh is how often the record is stored. So a broker has stopped at most this long after the
// time in its last record.
const Refresh = 10 * time.Second

// record is what the broker stores.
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

// offsetsAt returns the offsets for a Source that is not that of the record, and shows now.
func (r *record) offsetsAt(now int64) (lead, correction int64) {
	most := now - r.At // with a greater lead, the steady time would go back
	lead = min(r.Correction, most)
	if r.Correction > most+int64(Tolerance) {
		// The clock is behind, so the length of the stop is unknown. The broker may have run for
		// Refresh after the record, and what has expired in that time must stay expired.
		lead = most - int64(Refresh)
	}
	// Some machines start with the wrong clock each time. If it is ahead, that looks like a long
	// stop, so the shorter stop is assumed.
	if r.Lead <= most {
		lead = max(lead, r.Lead)
	}
	return lead, lead
}

// Clock has the steady time and the wall time. Its methods may be called concurrently.
type Clock struct {
	Source Source
	state  atomic.Pointer[state] // nil until a record is loaded
}

// state is the last record, and the offsets that follow from it for one Source.
type state struct {
	record
	began            int64 // identifies the Source
	lead, correction int64
}

func (c *Clock) stateFor(r record) *state {
	s := &state{record: r, began: c.Source.Began(), lead: r.Lead, correction: r.Correction}
	if !r.isOf(s.began) {
		s.lead, s.correction = r.offsetsAt(c.Source.Now())
	}
	return s
}

// offsets returns how far the Source and the wall time are ahead of the steady time.
func (c *Clock) offsets() (lead, correction int64) {
	s := c.state.Load()
	if s == nil {
		return 0, 0
	}
	if s.began != c.Source.Began() { // the node has adopted the time of its cluster
		old := s
		s = c.stateFor(old.record)
		c.state.CompareAndSwap(old, s)
	}
	return s.lead, s.correction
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
	b, _ := binary.Append(nil, binary.BigEndian, r) // all fields have a fixed size
	return b
}

// Load takes the stored record. It ignores an empty one, and the one that it has already.
func (c *Clock) Load(stored []byte) {
	var r record
	if _, err := binary.Decode(stored, binary.BigEndian, &r); err != nil || c.Source.Began == nil {
		return
	}
	if s := c.state.Load(); s == nil || s.record != r {
		c.state.Store(c.stateFor(r))
	}
}

// IsStale reports whether there is no record of this Source that is younger than age.
func (c *Clock) IsStale(age time.Duration) bool {
	if c.Source.Began == nil {
		return false
	}
	s := c.state.Load()
	return s == nil || !s.isOf(c.Source.Began()) || c.Now()-s.At >= int64(age)
}
