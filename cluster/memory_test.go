package cluster

import (
	"context"
	"encoding/binary"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/raftlog"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// All nodes of a cluster without Dir restart, and the last one still runs for some seconds while
// the others are back. The data is gone, and the nodes start a new cluster.
func TestNodesWithoutDirBeginAnewAfterAllHaveRestarted(t *testing.T) {
	for _, how := range []string{"ExpectNodes", "Bootstrap"} {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				w.tune = func(c *Config) {
					if how == "ExpectNodes" {
						c.Bootstrap = false
						c.ExpectNodes = 3
					}
				}
				names := []string{"c01", "c02", "c03"}
				for _, name := range names {
					w.start(name)
				}
				w.formed(names...)
				w.kill("c01")
				w.kill("c02")
				time.Sleep(time.Second)
				w.start("c01")
				w.start("c02")
				time.Sleep(3 * time.Second)
				w.kill("c03")
				time.Sleep(time.Second)
				w.start("c03")
				w.formed(names...)
				w.propose("c03", 2)
				require.Len(t, w.converge(names...), 2)
			})
		})
	}
}

// The same with nodes that are all told to stop at once, and each start again some time after they
// have stopped, as a supervisor does it.
func TestNodesWithoutDirAreRestartedTogether(t *testing.T) {
	for _, pause := range longtest.Some(t, 2, []time.Duration{
		200 * time.Millisecond, 700 * time.Millisecond, time.Second, 1300 * time.Millisecond,
	}) {
		t.Run(pause.String(), func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) { restartTogether(t, w, pause) })
		})
	}
}

func restartTogether(t *testing.T, w *world, pause time.Duration) {
	w.tune = func(c *Config) {
		c.Bootstrap = false
		c.ExpectNodes = 3
	}
	names := []string{"c01", "c02", "c03"}
	for _, name := range names {
		w.start(name)
	}
	w.formed(names...)
	time.Sleep(5 * time.Second)
	stopped := make(chan string, len(names))
	for _, n := range w.nodes {
		go func() {
			_ = n.Close()
			n.cancel()
			<-n.done //nolint:errcheck // only the end matters
			time.Sleep(pause)
			stopped <- n.name
		}()
	}
	for range names {
		w.start(<-stopped)
	}
	w.formed(names...)
}

// Most nodes of a cluster without Dir have lost their data, and are enough to start another
// cluster. They do not, since the other nodes still have the data, even if they cannot see those
// for some seconds.
func TestNodesWithoutDataBeginNothingBesideALivingCluster(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		expecting(w, 3)
		lost, rest := []string{"c01", "c02", "c03"}, []string{"c04", "c05"}
		names := slices.Concat(lost, rest)
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		w.propose("c02", 20)
		w.converge(names...)
		for _, name := range lost {
			w.kill(name)
		}
		time.Sleep(time.Second)
		for _, name := range lost {
			w.start(name)
		}
		time.Sleep(3 * time.Second)
		w.net.Partition(lost, rest)
		for end := time.Now().Add(9 * time.Second); time.Now().Before(end); {
			time.Sleep(100 * time.Millisecond)
			require.Empty(t, w.nodes["c01"].Status().Voters)
		}
		t.Log("they see", w.nodes["c01"].Status().Seen)
		w.net.Heal()
		w.formed(names...)
		require.Len(t, w.converge(names...), 20)
	})
}

// caller is the raft of a node that does nothing but call others.
type caller struct {
	net.Listener
	dial func(ctx context.Context, addr string) (net.Conn, error)
}

func (c caller) Dial(addr raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := c.dial(ctx, string(addr))
	if err != nil {
		return nil, err
	}
	who := codec.AppendString(codec.AppendString(nil, "c09"), "gone")
	hello := binary.BigEndian.AppendUint64([]byte("SHOALRAFT2"), 9)
	_, err = conn.Write(append(binary.BigEndian.AppendUint16(hello, uint16(len(who))), who...))
	return conn, err
}

// A leader calls new nodes, and is gone before they have its log. They have the term of its
// cluster, but start one of their own after some time.
func TestNodesForgetAClusterThatIsGone(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		expecting(w, 3)
		names := []string{"c01", "c02"}
		for _, name := range names {
			w.start(name)
		}
		time.Sleep(5 * time.Second)
		gone := w.net.Host("c09")
		at, err := gone.Listen(":8946")
		require.NoError(t, err)
		leader := raft.NewNetworkTransport(caller{at, gone.Dial}, 1, time.Second, nil)
		for _, name := range names {
			addr := runningOf(w.nodes[name].Cluster).self.Attributes[raftlog.AttributeRaft]
			var answer raft.AppendEntriesResponse
			require.NoError(t, leader.AppendEntries(raft.ServerID(name), raft.ServerAddress(addr),
				&raft.AppendEntriesRequest{
					RPCHeader: raft.RPCHeader{
						ProtocolVersion: 3, ID: []byte("c09"), Addr: []byte("c09"),
					},
					Term: 7, PrevLogEntry: 100, PrevLogTerm: 7,
				}, &answer))
			require.False(t, answer.Success)
		}
		require.NoError(t, leader.Close())
		leader.CloseStreams()
		w.start("c03")
		time.Sleep(5 * time.Second)
		require.Empty(t, w.nodes["c01"].Status().Voters, "the leader may come back")
		w.formed("c01", "c02", "c03")
	})
}
