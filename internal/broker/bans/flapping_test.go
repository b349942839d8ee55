package bans

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/growth"
)

var twiceAMinute = Flapping{Connections: 2, Window: time.Minute, Ban: time.Minute}

// steadyArrivals connects n new ClientIDs in each window. The second window is measured.
func steadyArrivals(n int) func() {
	f, now, next := newFlapDetector(twiceAMinute), time.Unix(1000, 0), 0
	window := func() {
		for range n {
			now = now.Add(f.Window / time.Duration(n))
			f.connected(strconv.Itoa(next), now)
			next++
		}
	}
	window()
	return window
}

func TestANearlyFullFlapDetectorIsNotSearched(t *testing.T) {
	growth.Linear(t, maxTrackedClients/100-1, steadyArrivals)
}

// TestAFlapIsCountedAmongOthers connects a client three times within its window, which starts at
// various times. As many other clients as the detector promises to count come in between.
func TestAFlapIsCountedAmongOthers(t *testing.T) {
	for _, begin := range []time.Duration{0, 30 * time.Second, 59 * time.Second, time.Hour} {
		f, now := newFlapDetector(twiceAMinute), time.Unix(1000, 0)
		f.connected("early", now)
		now = now.Add(begin)
		require.False(t, f.connected("flapping", now))
		for i := range maxTrackedClients - 2 {
			f.connected(strconv.Itoa(i), now.Add(time.Duration(i)*500*time.Microsecond))
		}
		now = now.Add(59 * time.Second)
		require.False(t, f.connected("flapping", now))
		require.True(t, f.connected("flapping", now), begin)
		require.False(t, f.connected("flapping", now), "the count begins again after a ban")
		require.False(t, f.connected("flapping", now))
	}
}

func TestFlapsAreBounded(t *testing.T) {
	now := time.Unix(1000, 0)
	f := flapDetector{Flapping: Flapping{Connections: 2, Window: time.Minute, Ban: time.Minute}}
	for i := range 2 * maxTrackedClients {
		require.False(t, f.connected(fmt.Sprint(i), now))
		require.LessOrEqual(t, len(f.count), maxTrackedClients)
	}
	now = now.Add(time.Minute)
	f.connected("one", now)
	f.connected("one", now)
	for i := range maxTrackedClients {
		f.connected(fmt.Sprint("new ", i), now)
		if i == 0 {
			require.True(t, f.connected("one", now),
				"the old ones have made room, the new one is not forgotten")
		}
	}
}
