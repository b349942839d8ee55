package transport

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/cluster/internal/wal"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// letters is a state machine that appends each command to a text.
type letters struct {
	raft.FSM
	mu   sync.Mutex
	text string
}

func (f *letters) Apply(e *raft.Log) any {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.text += string(e.Data)
	return nil
}

func (f *letters) Restore(r io.ReadCloser) error {
	b, err := io.ReadAll(r)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.text = string(b)
	return err
}

// scriptedLeader sends the requests of a leader to a real follower. Each entry is one letter.
type scriptedLeader struct {
	t     *testing.T
	term  uint64
	out   *raft.NetworkTransport
	to    raft.ServerAddress
	logs  raft.LogStore // of the follower
	state letters       // of the follower
}

// withFollower runs a test with a follower whose log is in memory, and with one on a disk.
func withFollower(t *testing.T, test func(t *testing.T, l *scriptedLeader)) {
	t.Helper()
	t.Run("memory", func(t *testing.T) { test(t, startFollower(t, "")) })
	t.Run("disk", func(t *testing.T) { test(t, startFollower(t, t.TempDir())) })
}

func startFollower(t *testing.T, dir string) *scriptedLeader {
	t.Helper()
	s, err := wal.Open(wal.Config{
		Dir: dir, Node: "c01", Disk: faults.SoundDisk{}, Logger: slog.New(slog.DiscardHandler),
		NeedsSync: func(*raft.Log) bool { return false },
	})
	require.NoError(t, err)
	out, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
	require.NoError(t, err)
	in, err := raft.NewTCPTransport("127.0.0.1:0", nil, 1, time.Minute, io.Discard)
	require.NoError(t, err)
	l := &scriptedLeader{t: t, term: 1, out: out, to: in.LocalAddr(), logs: s.Logs}
	layer := &streamLayer{id: new(Identity)}
	layer.ctx, layer.cancel = context.WithCancel(t.Context())
	tr := newTransport(in, layer, s.Logs)
	c := raft.DefaultConfig()
	c.LocalID = "c01"
	c.Logger = hclog.NewNullLogger()
	r, err := raft.NewRaft(c, &l.state, tr.Logs(), s.Stable, s.Snapshots, tr)
	require.NoError(t, err)
	tr.Start(r)
	t.Cleanup(func() {
		out.CloseStreams()
		require.NoError(t, out.Close())
		require.NoError(t, r.Shutdown().Error())
		require.NoError(t, s.Close())
	})
	return l
}

func leaderHeader() raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("c02"), Addr: []byte("c02"),
	}
}

// append sends entries that follow one of the leader's own term, and returns whether the follower
// has accepted them.
func (l *scriptedLeader) append(after uint64, entries string, commit uint64) bool {
	l.t.Helper()
	req := &raft.AppendEntriesRequest{
		RPCHeader: leaderHeader(), Term: l.term, PrevLogEntry: after, PrevLogTerm: l.term,
		LeaderCommitIndex: commit,
	}
	for i, letter := range entries {
		req.Entries = append(req.Entries, &raft.Log{
			Index: after + 1 + uint64(i), Term: l.term, Data: []byte(string(letter)),
		})
	}
	var resp raft.AppendEntriesResponse
	require.NoError(l.t, l.out.AppendEntries("c01", l.to, req, &resp))
	return resp.Success
}

// install sends a snapshot, and returns whether the follower has accepted it.
func (l *scriptedLeader) install(state string) bool {
	l.t.Helper()
	var resp raft.InstallSnapshotResponse
	voters := raft.Configuration{Servers: []raft.Server{{ID: "c02", Address: "c02"}}}
	require.NoError(l.t, l.out.InstallSnapshot("c01", l.to, &raft.InstallSnapshotRequest{
		RPCHeader: leaderHeader(), SnapshotVersion: 1, Term: l.term, LastLogTerm: l.term,
		LastLogIndex: uint64(len(state)), Size: int64(len(state)),
		Configuration: raft.EncodeConfiguration(voters), ConfigurationIndex: 1,
	}, &resp, strings.NewReader(state)))
	return resp.Success
}

func (l *scriptedLeader) requireState(want string) {
	l.t.Helper()
	require.Eventually(l.t, func() bool {
		l.state.mu.Lock()
		defer l.state.mu.Unlock()
		return l.state.text == want
	}, timelimit.Of(10*time.Second), time.Millisecond)
}

// The answer to the first entries after a snapshot is lost, so the leader sends them again.
func TestEntriesAfterASnapshotComeTwice(t *testing.T) {
	withFollower(t, func(t *testing.T, l *scriptedLeader) {
		require.True(t, l.install("abc"))
		require.True(t, l.append(3, "de", 4))
		require.True(t, l.append(3, "def", 5))
		require.True(t, l.append(1, "bcdefg", 7))
		l.requireState("abcdefg")
		require.False(t, l.append(8, "i", 9), "an entry is missing")
	})
}

// The leader has abandoned a request with a snapshot, but the request still arrives. The follower
// keeps the entries that it has acknowledged since.
func TestLateSnapshotRemovesNoEntries(t *testing.T) {
	withFollower(t, func(t *testing.T, l *scriptedLeader) {
		require.True(t, l.install("abc"))
		require.True(t, l.append(3, "def", 4))
		for _, late := range []string{"abc", "ab", "abcde"} {
			require.True(t, l.install(late), late)
		}
		require.True(t, l.append(6, "g", 7))
		l.requireState("abcdefg")
	})
}

// A former leader has more entries that were never committed than the snapshot of the next one.
func TestSnapshotReplacesALongerLog(t *testing.T) {
	withFollower(t, func(t *testing.T, l *scriptedLeader) {
		require.True(t, l.append(0, "aXXXXXX", 1))
		l.term++
		require.True(t, l.install("abc"))
		require.ErrorIs(t, l.logs.GetLog(2, new(raft.Log)), raft.ErrLogNotFound,
			"as a leader, the node would send an entry that was never committed")
		require.True(t, l.append(3, "", 5))
		require.True(t, l.append(3, "de", 5))
		l.requireState("abcde")
	})
}

func TestFormerLeaderIsRefusedAfterASnapshot(t *testing.T) {
	withFollower(t, func(t *testing.T, l *scriptedLeader) {
		l.term = 2
		require.True(t, l.install("abc"))
		l.term = 1
		require.False(t, l.install("ab"))
		require.False(t, l.append(2, "XX", 4))
		l.requireState("abc")
	})
}

// A node takes a snapshot of its own just after that of the leader has emptied its log.
func TestEmptyLogIsCompacted(t *testing.T) {
	l := &snapshotLog{LogStore: raft.NewInmemStore()}
	require.NoError(t, l.DeleteRange(l.first(), 7))
	last, err := l.LastIndex()
	require.NoError(t, err)
	require.Zero(t, last)
}
