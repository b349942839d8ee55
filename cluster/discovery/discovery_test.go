package discovery_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/discovery"
	"github.com/shoalmq/shoal/cluster/discovery/discoverytest"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

func TestMain(m *testing.M) {
	longtest.OverlapWaits()
	leaktest.Main(m)
}

// table is a Resolver with one name.
type table struct {
	mu  sync.Mutex
	ips []string
	err error
}

func (t *table) LookupHost(context.Context, string) ([]string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.ips), t.err
}

func (t *table) set(err error, ips ...string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ips, t.err = ips, err
}

func hostOf(n shoal.Node) string {
	return n.Attributes[cluster.AttributePeer][:len("198.51.100.1")]
}

func TestContract(t *testing.T) {
	t.Parallel()
	t.Run("Static", func(t *testing.T) {
		t.Parallel()
		discoverytest.Run(t, func(_ *testing.T, nodes []shoal.Node) []shoal.Discovery {
			var list discovery.Static
			for _, n := range nodes {
				list = append(list, n.Attributes[cluster.AttributePeer])
			}
			return slices.Repeat([]shoal.Discovery{list}, len(nodes))
		})
	})
	t.Run("DNS", func(t *testing.T) {
		t.Parallel()
		discoverytest.Run(t, func(_ *testing.T, nodes []shoal.Node) []shoal.Discovery {
			names := new(table)
			for _, n := range nodes {
				names.ips = append(names.ips, hostOf(n))
			}
			d := discovery.DNS{Name: "nodes.example:17946", Resolver: names}
			return slices.Repeat([]shoal.Discovery{d}, len(nodes))
		})
	})
	t.Run("Gossip", func(t *testing.T) {
		longtest.Only(t, "seconds of gossip in real time")
		t.Parallel()
		discoverytest.Run(t, func(_ *testing.T, nodes []shoal.Node) (all []shoal.Discovery) {
			net := memnet.New(1)
			for _, n := range nodes {
				all = append(all, &discovery.Gossip{
					Network: net.Host(n.Name), Join: []string{"c01:7946"},
				})
			}
			return all
		}, discoverytest.Follows())
	})
}

// DNS follows the name, and keeps what it knows while the name cannot be looked up. It logs once
// when lookups start to fail.
func TestDNSFollowsTheName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := &table{err: errors.New("not yet")}
		self := discovery.At("10.0.0.1:17946")
		var last []shoal.Node
		updates := 0
		var said bytes.Buffer // read while nobody writes
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			d := discovery.DNS{
				Name: "nodes.example:17946", Resolver: names,
				Logger: slog.New(slog.NewTextHandler(&said, nil)),
			}
			_ = d.Run(ctx, self, func(live []shoal.Node) { last, updates = live, updates+1 })
		}()
		at := func(want int, nodes ...shoal.Node) {
			t.Helper()
			synctest.Sleep(time.Minute)
			require.Equal(t, want, updates)
			require.Equal(t, nodes, last)
		}
		at(0)
		names.set(nil, "10.0.0.2", "10.0.0.1")
		at(1, self, discovery.At("10.0.0.2:17946"))
		names.set(errors.New("no such host"))
		at(1, self, discovery.At("10.0.0.2:17946"))
		require.Equal(t, 1, strings.Count(said.String(), `error="not yet"`))
		require.Equal(t, 1, strings.Count(said.String(), `error="no such host"`))
		names.set(nil, "10.0.0.3", "10.0.0.1")
		at(2, self, discovery.At("10.0.0.3:17946"))
		cancel()
		synctest.Wait()
	})
}

// An address without a port is an error that says so, already when the cluster is configured.
func TestBadAddresses(t *testing.T) {
	for _, d := range []shoal.Discovery{
		discovery.Static{"10.0.0.1"}, discovery.DNS{Name: "nodes.example"},
	} {
		err := d.Run(t.Context(), shoal.Node{}, func([]shoal.Node) {})
		require.ErrorContains(t, err, "host:port")
		_, err = shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
			shoal.WithCluster(cluster.New(cluster.Config{Name: "c01", Discovery: d})))
		require.ErrorContains(t, err, "cluster.Config.Discovery")
	}
}
