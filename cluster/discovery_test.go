package cluster

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// directory is a Discovery as somebody might write it over a database: every node enters its
// address when it starts, and nobody removes an address.
type directory struct {
	mu    sync.Mutex
	addrs []string
}

// listed, if it is not nil, is what the nodes of all tests use instead of gossip.
var listed *directory

func (d *directory) Run(ctx context.Context, self shoal.Node, update func([]shoal.Node)) error {
	own := self.Attributes[AttributePeer]
	if own == "" || self.Attributes[attributeRaft] == "" || self.Incarnation == 0 {
		return errors.New("the node is not complete")
	}
	d.mu.Lock()
	if !slices.Contains(d.addrs, own) {
		d.addrs = append(d.addrs, own)
	}
	d.mu.Unlock()
	t := time.NewTicker(100 * time.Millisecond)
	defer t.Stop()
	for {
		d.mu.Lock()
		var nodes []shoal.Node
		for _, addr := range d.addrs {
			nodes = append(nodes, shoal.Node{Attributes: map[string]string{AttributePeer: addr}})
		}
		d.mu.Unlock()
		update(nodes)
		select {
		case <-t.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// What the cluster promises about names, incarnations, restarts and removal does not hang on
// gossip: it holds with a Discovery that knows nothing but addresses, many of them stale.
func TestWithOwnDiscovery(t *testing.T) {
	if testing.Short() {
		t.Skip("tests that others are, once more")
	}
	for name, test := range longtest.Cases(t, map[string]func(*testing.T){
		"ThreeNodesForm":             TestThreeNodesForm,
		"TwoNodesOfOneName":          TestTwoNodesOfOneName,
		"NamesakeOfANodeThatStood":   TestNamesakeOfANodeThatStoodStill,
		"RestartOfOne":               TestRestartOfOne,
		"RestartAtOtherAddresses":    TestRestartAtOtherAddresses,
		"LostVotersAreRemoved":       TestLostVotersAreRemoved,
		"TwoClustersStayApart":       TestTwoClustersStayApart,
		"BootstrapLooksForThoseItIs": TestBootstrapLooksForThoseItIsToJoin,
		"BeginWhenAllAreThere":       TestBeginWhenAllAreThere,
	}, "ThreeNodesForm", "RestartAtOtherAddresses") {
		t.Run(name, func(t *testing.T) {
			listed = new(directory)
			defer func() { listed = nil }()
			test(t)
		})
	}
}

// broken ends at once, until it is fixed.
type broken struct {
	directory
	mu     sync.Mutex
	mended bool
}

func (b *broken) Run(ctx context.Context, self shoal.Node, update func([]shoal.Node)) error {
	b.mu.Lock()
	mended := b.mended
	b.mu.Unlock()
	if !mended {
		return errors.New("no route to the database")
	}
	return b.directory.Run(ctx, self, update)
}

// A Discovery that ends too early is an error in the log, and is started again.
func TestDiscoveryIsStartedAgain(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		said := new(lines)
		d := new(broken)
		w.tune = func(c *Config) {
			c.Join = nil
			c.Discovery = d
			c.Logger = slog.New(said)
		}
		w.start("c01")
		w.start("c02")
		time.Sleep(time.Minute)
		require.Positive(t, said.count("Config.Discovery has ended"))
		require.Positive(t, said.count("no route to the database"))
		d.mu.Lock()
		d.mended = true
		d.mu.Unlock()
		w.formed("c01", "c02")
	})
}

// Fields that only gossip uses are refused beside a Discovery.
func TestDiscoveryExcludesGossip(t *testing.T) {
	_, err := New(Config{
		Name: "c01", Discovery: new(directory), Join: []string{"127.0.0.1:7946"},
		GossipKeys: [][]byte{make([]byte, 32)},
	}).Self()
	require.ErrorContains(t, err, "cluster.Config.Join: is for gossip")
	require.ErrorContains(t, err, "cluster.Config.GossipKeys: is for gossip")
}
