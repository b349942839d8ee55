package raftlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

const testLease = 1300 * time.Millisecond

// testLeaderTerm returns a leader c01 of the nodes c01, c02 and c03, without raft. It has a
// majority while *quorum is true.
func testLeaderTerm(quorum *bool) *leaderTerm {
	f, _ := newTestFSM()
	for i, name := range []string{"c01", "c02", "c03"} {
		f.apply(uint64(i+1), encodeNodeUp(shoal.Node{Name: name, Incarnation: 1}))
	}
	f.watch.reach(3)
	l := &Log{cfg: Config{Self: shoal.Node{Name: "c01"}, LeaseDuration: testLease}, fsm: f}
	r := newLeaderTerm(l, 1)
	r.ready = true
	r.ownLeaseEnd = func() (time.Time, error) {
		if !*quorum {
			return time.Time{}, errNoQuorum
		}
		return time.Now().Add(testLease), nil
	}
	return r
}

// runLeases lets time pass while the nodes in asking renew their leases. It returns the nodes that
// are evicted, and after what time.
func runLeases(t *testing.T, r *leaderTerm, long time.Duration,
	asking ...string,
) (lost []string, after time.Duration) {
	t.Helper()
	for began := time.Now(); time.Since(began) < long; time.Sleep(r.period()) {
		for _, name := range asking {
			_, err := r.grant(name, 1, 3)
			require.NoError(t, err)
		}
		for _, d := range r.expired() {
			lost = append(lost, d.name)
		}
		if len(lost) > 0 {
			return lost, time.Since(began)
		}
	}
	return nil, 0
}

// A leader that was suspended does not know which nodes tried to renew their leases in the
// meantime. It evicts no node until a full lease has passed since it woke up.
func TestSuspendedLeaderEvictsNobody(t *testing.T) {
	for _, stall := range []time.Duration{
		200 * time.Millisecond, testLease, 5 * time.Second,
		time.Hour,
	} {
		t.Run(stall.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				quorum := true
				r := testLeaderTerm(&quorum)
				lost, _ := runLeases(t, r, 10*time.Second, "c01", "c02", "c03")
				require.Empty(t, lost)
				time.Sleep(stall)
				require.Empty(t, r.expired(), "in the moment in which it wakes")
				lost, after := runLeases(t, r, 10*time.Second, "c01", "c02")
				require.Equal(t, []string{"c03"}, lost)
				require.Greater(t, after, testLease-2*r.period()-min(stall, 2*r.period()))
				require.Less(t, after, testLease+testLease/4)
			})
		})
	}
}

// A leader is suspended again and again for a short time. Nodes that renew their leases in between
// are not evicted, and the others are.
func TestLeaderThatIsSuspendedRepeatedly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quorum := true
		r := testLeaderTerm(&quorum)
		lost := make(map[string]bool)
		for range 20 {
			time.Sleep(testLease - r.period())
			for _, d := range r.expired() {
				lost[d.name] = true
			}
			_, err := r.grant("c02", 1, 3)
			require.NoError(t, err)
		}
		require.Equal(t, map[string]bool{"c01": true, "c03": true}, lost)
	})
}

// With a large fleet, the entry with which a node restarts takes seconds, and longer on that node
// than on the leader.
func TestNodeIsNotEvictedWhileItsNodeUpIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quorum := true
		r := testLeaderTerm(&quorum)
		r.log.fsm.apply(4, encodeNodeUp(shoal.Node{Name: "c03", Incarnation: 2}))
		lost, _ := runLeases(t, r, 3*time.Second, "c01", "c02")
		require.Empty(t, lost, "the leader is still applying the entry")
		r.log.fsm.watch.reach(4)
		lost, after := runLeases(t, r, time.Minute, "c01", "c02")
		require.Equal(t, []string{"c03"}, lost)
		require.InDelta(t, 6*time.Second+testLease, after, float64(time.Second))
	})
}

// A leader without a majority evicts no node. When it has a majority again, each node has the time
// of a full lease to renew.
func TestLeaderWithoutQuorumEvictsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quorum := true
		r := testLeaderTerm(&quorum)
		lost, _ := runLeases(t, r, time.Second, "c01", "c02", "c03")
		require.Empty(t, lost)
		quorum = false
		lost, _ = runLeases(t, r, 10*time.Second)
		require.Empty(t, lost)
		quorum = true
		require.Empty(t, r.expired(), "they have had no chance to ask yet")
		lost, after := runLeases(t, r, 10*time.Second, "c01", "c03")
		require.Equal(t, []string{"c02"}, lost)
		require.Greater(t, after, testLease-2*r.period())
	})
}

// A node announces that it leaves, and the check of the leases removes it before the answer to the
// announcement does. The cluster must still know that it has left, since it then needs fewer votes.
func TestNodeThatLeavesIsNotRecordedAsFailed(t *testing.T) {
	quorum := true
	r := testLeaderTerm(&quorum)
	f := r.log.fsm
	_, err := r.beginLeave("c03", 1)
	require.NoError(t, err)
	downs := r.expired()
	require.Len(t, downs, 1)
	f.apply(4, encodeNodeDown(downs[0]))
	require.Equal(t, uint64(1), f.leftAs("c03"))

	f.apply(5, encodeNodeDown(nodeDown{name: "c02", incarnation: 1, successor: "c01"}))
	require.Zero(t, f.leftAs("c02"))
	late, err := r.beginLeave("c02", 1)
	require.NoError(t, err)
	f.apply(6, encodeNodeDown(late))
	require.Equal(t, uint64(1), f.leftAs("c02"), "it was evicted just before it left")
	late, err = r.beginLeave("c01", 9)
	require.NoError(t, err)
	f.apply(7, encodeNodeDown(nodeDown{name: "c01", incarnation: 1, successor: "c02"}))
	f.apply(7, encodeNodeDown(late))
	require.Equal(t, uint64(9), f.leftAs("c01"), "it was about to come back in this incarnation")
	f.apply(7, encodeNodeUp(shoal.Node{Name: "c02", Incarnation: 2}))
	late, err = r.beginLeave("c02", 1)
	require.NoError(t, err)
	f.apply(8, encodeNodeDown(late))
	f.apply(9, encodeNodeDown(nodeDown{name: "c02", incarnation: 2, successor: "c01"}))
	f.apply(10, encodeNodeDown(late))
	require.Zero(t, f.leftAs("c02"), "it has come back since")
}
