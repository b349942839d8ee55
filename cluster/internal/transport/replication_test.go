package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// If a request to a follower is full, the leader adds the entries that follow, up to a limit, so
// that the follower catches up faster. It adds no entries of another term. Other requests are not
// changed.
func TestExtendRequest(t *testing.T) {
	logs := func(n uint64, size int, termOf func(i uint64) uint64) raft.LogStore {
		s := raft.NewInmemStore()
		for i := uint64(1); i <= n; i++ {
			require.NoError(t, s.StoreLog(&raft.Log{
				Index: i, Term: termOf(i),
				Data: make([]byte, size),
			}))
		}
		return s
	}
	same := func(uint64) uint64 { return 3 }
	request := func(s raft.LogStore, from uint64, n int) *raft.AppendEntriesRequest {
		req := &raft.AppendEntriesRequest{Term: 3}
		for i := range n {
			e := new(raft.Log)
			require.NoError(t, s.GetLog(from+uint64(i), e))
			req.Entries = append(req.Entries, e)
		}
		return req
	}
	for name, tc := range map[string]struct {
		logs raft.LogStore
		n    int
		want int
	}{
		"not full":        {logs(100, 10, same), MaxAppendEntries - 1, MaxAppendEntries - 1},
		"full":            {logs(100, 10, same), MaxAppendEntries, 100},
		"nothing follows": {logs(MaxAppendEntries, 10, same), MaxAppendEntries, MaxAppendEntries},
		"too many":        {logs(catchUpEntries+100, 1, same), MaxAppendEntries, catchUpEntries},
		"too large":       {logs(100, 100<<10, same), MaxAppendEntries, catchUpBytes / (100 << 10)},
		"large already":   {logs(40, 1<<20, same), MaxAppendEntries, MaxAppendEntries},
		"the next leader's end": {logs(100, 10, func(i uint64) uint64 {
			return 3 + i/50
		}), MaxAppendEntries, 49},
	} {
		t.Run(name, func(t *testing.T) {
			req := request(tc.logs, 1, tc.n)
			extendRequest(tc.logs, req)
			require.Len(t, req.Entries, tc.want)
			for i, e := range req.Entries {
				require.Equal(t, uint64(i+1), e.Index)
			}
		})
	}
	compacted := logs(100, 10, same)
	require.NoError(t, compacted.DeleteRange(1, 50)) // while the request was on its way
	req := &raft.AppendEntriesRequest{Term: 3, Entries: make([]*raft.Log, MaxAppendEntries)}
	for i := range req.Entries {
		req.Entries[i] = &raft.Log{Index: uint64(i + 1), Term: 3}
	}
	extendRequest(compacted, req)
	require.Len(t, req.Entries, MaxAppendEntries)
}

// raft puts 16 entries into a request, whatever their size. With large ones, a follower that was
// offline would need the memory for all of them at once.
func TestRequestHasFewLargeEntries(t *testing.T) {
	for size, want := range map[int]int{1: MaxAppendEntries, 1 << 20: MaxAppendEntries, 5 << 20: 3, 50 << 20: 1} {
		req := &raft.AppendEntriesRequest{}
		data := make([]byte, size)
		for i := range MaxAppendEntries {
			req.Entries = append(req.Entries, &raft.Log{Index: uint64(i + 1), Data: data})
		}
		limitSize(req)
		require.Len(t, req.Entries, want, size)
		require.Equal(t, uint64(1), req.Entries[0].Index)
	}
	limitSize(&raft.AppendEntriesRequest{}) // it has none
}

// The leader keeps entries for a follower that answers and still needs them, but not for one that
// is absent or too slow.
func TestEntriesAreKeptForAFollowerThatCatchesUp(t *testing.T) {
	const needed, grown, room = 100, 5000, 1000
	for name, tc := range map[string]struct {
		matched, restoring uint64
		silent             time.Duration
		want               bool
	}{
		"restores a snapshot": {0, 2000, time.Second, true},
		"applies the log":     {needed - 1, 2000, time.Second, true},
		"has caught up":       {needed, 2000, time.Second, false},
		"is absent":           {0, 2000, 2 * rpcTimeout, false},
		"is too slow":         {0, 1000, time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := &follower{snapshotSize: tc.restoring, confirmed: time.Now().Add(-tc.silent)}
			f.matched.PrevLogEntry = tc.matched
			tr := &Transport{followers: map[raft.ServerID]*follower{"c02": f}}
			require.Equal(t, tc.want, tr.FollowerNeeds(needed, grown, room))
		})
	}
}

// A burst that is much larger than SnapshotBytes does not force a snapshot on a healthy follower.
func TestEntriesOfABurstAreKeptForAPromptFollower(t *testing.T) {
	const needed, room = 100, 1000
	for name, tc := range map[string]struct {
		grown  uint64
		silent time.Duration
		want   bool
	}{
		"answers promptly": {burstBytes - 1, 0, true},
		"answers late":     {burstBytes - 1, promptAnswer, false},
		"is too slow":      {burstBytes, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := &follower{confirmed: time.Now().Add(-tc.silent)}
			tr := &Transport{followers: map[raft.ServerID]*follower{"c02": f}}
			require.Equal(t, tc.want, tr.FollowerNeeds(needed, tc.grown, room))
		})
	}
}
