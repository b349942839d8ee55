package fsm

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// A snapshot has the State of its moment, whatever happens before and while it is written.
func TestSnapshotIgnoresLaterChanges(t *testing.T) {
	const n = 3000
	s, _ := fleetState(n, "a", "b", "c")
	s.SetRoute("a", "$share/g/t", Members{All: 1})
	change := func(i int) {
		id := fmt.Sprint("device-", i)
		owner := []string{"a", "b", "c"}[i%3]
		s.Apply(1, owner, ReleaseCommand(id, 1))
		s.SetRoute(owner, id+"/#", Members{})
		if i%2 == 0 {
			claimed := s.Apply(1, "c", (&Claim{ClientID: id}).Command()).(Claimed)
			s.Apply(1, "c", (&Move{ClientID: id, Claimed: claimed, What: None, Expiry: 9}).Command())
			s.SetRoute("c", id+"/#", Members{All: 1})
		}
	}
	contents := func(write func(io.Writer) error) []string {
		var b bytes.Buffer
		require.NoError(t, write(&b))
		restored, _ := fleetState(0)
		require.NoError(t, restored.Restore(&b, nil))
		return restored.describe()
	}
	wantFirst := s.describe()
	first := s.Snapshot(nil)
	for i := range n / 4 {
		change(i)
	}
	wantSecond := s.describe()
	second := s.Snapshot(nil)
	evict(s, 2, "a", true)
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := n / 4; i < 2*n; i++ {
			change(i)
		}
	})
	require.Equal(t, wantSecond, contents(second))
	wg.Wait()
	require.Equal(t, wantFirst, contents(first))
}

// Got and AppendRoutes take no lock, and miss nothing while commands pack and unpack the sessions,
// and while routes move from a failed node to its heirs.
func TestReadersMissNothingWhileTheStateChanges(t *testing.T) {
	const n = 300
	s, counter := fleetState(n, "a")
	evict(s, 2, "a", true)
	want := got(s, "b", 2)
	var wg sync.WaitGroup
	var done atomic.Bool
	wg.Go(func() {
		defer done.Store(true)
		for i := range n {
			id := fmt.Sprint("device-", i)
			owner := s.Placement(id).Owner
			var e Encoder
			e.Add(&Changes{ClientID: id, Epoch: 1, Received: map[uint16]Identifier{1: {Taken: i%2 == 0}}})
			s.Apply(3, owner, e.Take())
			s.SetRoute(owner, id+"/#", Members{All: 1})
		}
		s.Apply(4, "b", AnnouncedCommand(2))
		s.Apply(5, "c", AnnouncedCommand(2))
		counter.purges[0](t.Context())
	})
	leadsToB := func(r *Route) bool { return r.Node == "b" || slices.Contains(r.heirs, "b") }
	for last := false; !last; {
		last = done.Load()
		require.Equal(t, want, got(s, "b", 2))
		for _, id := range want {
			require.True(t, slices.ContainsFunc(s.AppendRoutes(nil, id), leadsToB), id)
		}
	}
	wg.Wait()
}
