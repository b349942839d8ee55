package fsm

import (
	"bytes"
	"fmt"
	"io"
	"sync"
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
