package raftlog

import (
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// slowMachine needs some time for each call.
type slowMachine struct {
	recorder
	needs time.Duration
}

func (m *slowMachine) Apply(uint64, string, []byte) any    { time.Sleep(m.needs); return nil }
func (m *slowMachine) NodeUp(uint64, shoal.Node)           { time.Sleep(m.needs) }
func (m *slowMachine) NodeDown(uint64, shoal.Node, string) { time.Sleep(m.needs) }

func (m *slowMachine) Snapshot() (func(io.Writer) error, error) {
	time.Sleep(m.needs)
	return m.recorder.Snapshot()
}

func TestSlowStepIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newTestFSM()
		m := new(slowMachine)
		f.sm = m
		var said strings.Builder
		f.steps.log = slog.New(slog.NewTextHandler(&said, nil))
		apply := func(needs time.Duration, entry []byte) string {
			m.needs = needs
			f.Apply(&raft.Log{Index: f.lastApplied + 1, Data: entry})
			return f.steps.warning()
		}
		up := func(name string) []byte {
			return encodeNodeUp(shoal.Node{Name: name, Incarnation: 5})
		}

		f.isUp = func() bool { return false }
		require.Empty(t, apply(time.Minute, up("a")), "the node replays its log")
		f.isUp = func() bool { return true }
		require.Empty(t, apply(slowStep-1, batchOf("a", 5, 1, "x")))
		require.Empty(t, said.String())

		require.Contains(t, apply(time.Second, batchOf("a", 5, 2, "x", "y")),
			"node self needed 2s to apply changes from node a (2, with")
		require.Contains(t, apply(3*time.Second, up("b")), "needed 3s to let node b join")
		down := encodeNodeDown(nodeDown{name: "b", incarnation: 5, successor: "a"})
		require.Contains(t, apply(time.Second, down), "1s ago, node self needed 3s",
			"the slowest stays")
		require.Contains(t, said.String(), `step="reassign the sessions of node b" took=1s`)
		time.Sleep(slowStepWarning)
		require.Empty(t, f.steps.warning())

		m.needs = 2 * time.Second
		go func() { _, _ = f.Snapshot() }()
		time.Sleep(1500 * time.Millisecond)
		require.Contains(t, f.steps.warning(), "has been trying for 1.5s to start a snapshot")
		time.Sleep(time.Second)
		require.Contains(t, f.steps.warning(), "needed 2s to start a snapshot")
	})
}
