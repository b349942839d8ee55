package clock_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

const hour = int64(time.Hour)

// machine has a system clock that a test can set.
type machine struct {
	uptime, system int64
	stored         []byte
}

func (m *machine) start() *clock.Clock {
	began, uptime := m.system, m.uptime
	c := &clock.Clock{Source: clock.Source{
		Now:    func() int64 { return began + m.uptime - uptime },
		Began:  func() int64 { return began },
		System: func() int64 { return m.system },
	}}
	c.Load(m.stored)
	return c
}

func (m *machine) pass(d int64) {
	m.uptime += d
	m.system += d
}

// run lets time pass while the broker runs.
func (m *machine) run(c *clock.Clock, d int64) {
	m.pass(d)
	if c.IsStale(clock.Refresh) {
		m.stored = c.Encode(c.Correction())
		c.Load(m.stored)
	}
}

func (m *machine) set(c *clock.Clock, to int64) {
	m.system = to
	m.stored = c.Encode(c.Needed())
	c.Load(m.stored)
}

func TestSteadyTimeSurvivesCorrectionsAndRestarts(t *testing.T) {
	m := &machine{system: 100 * hour}
	c := m.start()
	for _, step := range []int64{2 * hour, -9 * hour, 7 * hour, 30 * hour} {
		m.pass(hour)
		m.set(c, m.system+step)
		for range 3 {
			require.Equal(t, 100*hour+m.uptime, c.Now())
			require.Equal(t, m.system, c.Wall())
			m.run(c, 20*hour)
			m.pass(3 * hour)
			c = m.start()
		}
	}
}

func TestMachineThatBootsIn1970(t *testing.T) {
	m := new(machine)
	last := int64(0)
	for boot := range int64(3) {
		m.system = (10 + boot) * int64(time.Second)
		c := m.start()
		require.GreaterOrEqual(t, c.Now(), last)
		m.pass(hour)
		m.set(c, 500_000*hour+m.uptime)
		require.Equal(t, m.system, c.Wall())
		m.run(c, 99*hour)
		last = c.Now()
	}
	require.InDelta(t, 300*hour, last, float64(time.Minute))
}

// The machine is killed just before the next record is due.
func TestSteadyTimeNeverGoesBack(t *testing.T) {
	m := &machine{system: 100 * hour}
	c := m.start()
	for _, step := range []int64{-2 * hour, 0, -hour, 3 * hour, -50 * hour} {
		m.run(c, hour)
		m.pass(int64(clock.Refresh) - 1)
		before := c.Now()
		m.system += step
		c = m.start()
		require.GreaterOrEqual(t, c.Now(), before)
	}
}

// The common time of a cluster may have started long before the record of another one was stored.
func TestOlderSourceMakesNothingExpire(t *testing.T) {
	m := &machine{system: 100 * hour}
	older := m.start()
	m.pass(hour)
	m.run(m.start(), hour)
	older.Load(m.stored)
	require.Equal(t, m.system, older.Now())
}

func TestMachineThatBootsAhead(t *testing.T) {
	m := &machine{system: 100 * hour}
	for range 3 {
		m.system += 2 * hour
		c := m.start()
		require.Equal(t, 102*hour+m.uptime, c.Now())
		m.set(c, m.system-2*hour)
		m.run(c, 20*hour)
		m.pass(hour)
	}
}

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		m := &machine{system: 100 * hour}
		m.set(m.start(), 102*hour)
		c := m.start()
		m.pass(hour)
		f.Bytes(clock.Table+"/"+clock.Key, c.Encode(-5*hour))
	})
}
