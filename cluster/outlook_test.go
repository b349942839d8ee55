package cluster

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// If a node does not serve clients, it logs after a few seconds what it sees, what is missing and
// what to do. Status has the same text.
func TestNodeThatWaitsSaysForWhat(t *testing.T) {
	for _, tt := range []struct {
		what  string
		nodes []string
		tune  func(c *Config)
		want  []string // in the Reason of each
		seen  int
	}{
		{"alone, and told nothing", []string{"c02"}, func(c *Config) {
			c.Join = nil
		}, []string{"sees no other node", "Bootstrap", "Join"}, 1},
		{"alone, with Join", []string{"c02"}, nil, []string{"sees no other node", "Bootstrap"}, 1},
		{
			"two, and nobody begins",
			[]string{"c02", "c03"},
			nil,
			[]string{"there is no cluster yet", "Bootstrap on exactly one node", "ExpectNodes"},
			2,
		},
		{"three are expected, two are there", []string{"c02", "c03"}, func(c *Config) {
			c.ExpectNodes = 3
		}, []string{"ExpectNodes is 3", "1 of these nodes"}, 2},
	} {
		t.Run(tt.what, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				said := new(lines)
				w.tune = func(c *Config) {
					c.Logger = slog.New(said)
					c.Join = []string{w.net.Host("c02").IP() + ":7946"}
					if tt.tune != nil {
						tt.tune(c)
					}
				}
				for _, name := range tt.nodes {
					w.start(name)
				}
				time.Sleep(10 * time.Second)
				for _, name := range tt.nodes {
					s := w.nodes[name].Status()
					for _, part := range tt.want {
						require.Contains(t, s.Reason, part, name)
					}
					require.Len(t, s.Seen, tt.seen, name)
				}
				require.Equal(t, len(tt.nodes), said.count("WARN this node does not serve clients"))
				time.Sleep(4 * time.Minute)
				require.Equal(t, len(tt.nodes), said.count("WARN this node does not serve clients"),
					"it does not repeat itself")
				time.Sleep(2 * time.Minute)
				require.Equal(t, 2*len(tt.nodes), said.count("WARN this node does not serve clients"),
					"but for now and then")
			})
		})
	}
}

// Without a majority, each remaining node logs which voters are missing, and how many are needed.
func TestNodeWithoutMajoritySaysWhoIsMissing(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		names := []string{"c01", "c02", "c03"}
		for _, name := range names {
			w.start(name)
		}
		w.formed(names...)
		require.Empty(t, w.nodes["c01"].Status().Reason)
		require.Empty(t, w.nodes["c01"].Status().Missing)
		require.Equal(t, 2, w.nodes["c01"].Status().Majority)
		w.kill("c02")
		w.kill("c03")
		time.Sleep(20 * time.Second)
		s := w.nodes["c01"].Status()
		require.Equal(t, []string{"c02", "c03"}, s.Missing)
		require.Contains(t, s.Reason,
			"2 of 3 voters are needed, and 1 can be seen; missing: [c02 c03]")
		w.start("c02") // without its log
		time.Sleep(50 * time.Second)
		require.Contains(t, w.nodes["c01"].Status().Reason,
			"waits up to a minute for these missing ones: [c03]")
		w.formed("c01", "c02")
		require.Empty(t, w.nodes["c01"].Status().Reason)
	})
}

// A node with Bootstrap and Join looks for an existing cluster for some time, so that a short
// interruption does not lead to a second cluster.
func TestBootstrapLooksForThoseItIsToJoin(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		for _, name := range []string{"c01", "c02", "c03"} {
			w.start(name)
		}
		w.formed("c01", "c02", "c03")
		w.kill("c01") // it comes back with nothing, and with Bootstrap
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		w.net.Partition([]string{"c01"}, []string{"c02", "c03"})
		w.start("c01")
		time.Sleep(6 * time.Second)
		require.Empty(t, w.nodes["c01"].Status().Voters, "it has begun a second cluster")
		w.net.Heal()
		w.formed("c01", "c02", "c03")
	})
}

// firewalled is a network on which a firewall blocks some addresses.
type firewalled struct {
	*memnet.Host
	closed string // how these addresses end
}

func (f firewalled) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if strings.HasSuffix(addr, f.closed) {
		return nil, syscall.ECONNREFUSED
	}
	return f.Host.Dial(ctx, addr)
}

// If the ports for gossip and gRPC are open, but not the one for raft, the nodes see each other and
// form no cluster. They say which port is closed.
func TestNodesNameAClosedRaftPort(t *testing.T) {
	for _, how := range longtest.Some(t, 1, []string{"ExpectNodes", "Bootstrap"}) {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				w.tune = func(c *Config) {
					c.Network = firewalled{w.net.Host(c.Name), ":8946"}
					if how == "ExpectNodes" {
						c.Bootstrap = false
						c.ExpectNodes = 3
					}
				}
				for _, name := range []string{"c01", "c02", "c03"} {
					w.start(name)
				}
				time.Sleep(time.Minute)
				require.Contains(t, w.nodes["c02"].Status().Reason,
					"cannot reach the RaftPort of node c01 at 10.0.0.1:8946: connection refused")
			})
		})
	}
}

// If the ports for gossip and raft are open, but not the one for gRPC, the nodes see each other,
// and get no answers. They must not say that they see nobody, or advise to create another cluster.
func TestNodesNameAClosedPeerPortBeforeTheyJoin(t *testing.T) {
	for _, how := range []string{"ExpectNodes", "Bootstrap", "joins later"} {
		t.Run(how, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				if how == "joins later" {
					w.start("c01")
					w.formed("c01")
				}
				w.tune = func(c *Config) {
					c.Network = firewalled{w.net.Host(c.Name), ":9946"}
					if how == "ExpectNodes" {
						c.Bootstrap = false
						c.ExpectNodes = 2
					}
				}
				if how != "joins later" {
					w.start("c01")
				}
				w.start("c02")
				time.Sleep(time.Minute)
				require.Contains(t, w.nodes["c02"].Status().Reason,
					"node c01 does not answer at its PeerPort, 10.0.0.1:9946")
			})
		})
	}
}

// Two nodes reach the leader, but not each other, so both are members and serve clients. The leader
// relays messages between their clients. They say why.
func TestNodesNameAClosedPeerPort(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		said := map[string]*lines{"c01": {}, "c02": {}, "c03": {}}
		w.tune = func(c *Config) {
			c.Logger = slog.New(said[c.Name])
			switch c.Name {
			case "c02":
				c.Network = firewalled{w.net.Host("c02"), w.net.Host("c03").IP() + ":9946"}
			case "c03":
				c.Network = firewalled{w.net.Host("c03"), w.net.Host("c02").IP() + ":9946"}
			}
		}
		for _, name := range []string{"c01", "c02", "c03"} {
			w.start(name)
		}
		w.formed("c01", "c02", "c03")
		time.Sleep(time.Minute)
		const line = "WARN cannot reach the PeerPort of another node"
		require.Equal(t, 1, said["c02"].count(line))
		require.Equal(t, 1, said["c03"].count(line))
		require.Zero(t, said["c01"].count(line))
	})
}

// If only one node has a closed port, it reaches the others, and cannot know why it gets no log.
// The leader says it.
func TestLeaderNamesAClosedRaftPort(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		said := new(lines)
		w.tune = func(c *Config) {
			c.Logger = slog.New(said)
			c.Network = firewalled{w.net.Host(c.Name), w.net.Host("c03").IP() + ":8946"}
		}
		for _, name := range []string{"c01", "c02", "c03"} {
			w.start(name)
		}
		time.Sleep(time.Minute)
		require.True(t, w.nodes["c02"].Serving())
		require.False(t, w.nodes["c03"].Serving())
		require.Equal(t, 1, said.count("WARN another node cannot join its cluster"))
	})
}

// A node whose log is lost, but not its votes, belongs to a cluster and creates no other one. If no
// other node has the data either, it says that it must be emptied.
func TestNodeWithoutItsLogSaysForWhatItWaits(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		onDisk(t, w)
		n := w.start("c01")
		w.formed("c01")
		for _, lost := range []struct{ file, says string }{
			{"log", "see also the file REBUILD"},
			{"REBUILD", "empty its Dir"}, // deleted, as the file itself advises
		} {
			n.stop(t)
			require.NoError(t, os.RemoveAll(filepath.Join(n.cfg.Dir, lost.file)))
			n = w.start("c01")
			time.Sleep(15 * time.Second)
			require.Contains(t, n.Status().Reason, lost.says)
		}
	})
}
