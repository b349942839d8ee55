package clustertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

// puller is a storage for a node that can be killed. Writes after pull are lost, as after kill -9.
type puller interface{ pull() }

// Cluster is a cluster for a test. Its methods must be called on the goroutine of the test, and
// fail the test if there is an error.
type Cluster struct {
	t     testing.TB
	opts  options
	net   *memnet.Network
	dir   string
	mu    sync.Mutex // held to change nodes, and to read it on other goroutines than the test's
	nodes []*Node
	dials int            // how many connections the links have asked for; guarded by mu
	dying sync.WaitGroup // goroutines that shut down brokers of killed nodes
	limit *time.Timer    // fails a test that does not end
}

// New starts a cluster with the given number of nodes, named c01, c02 and so on, and waits
// until all of them serve clients. The cluster is stopped at the end of the test.
func New(t testing.TB, nodes int, opts ...Option) *Cluster {
	t.Helper()
	c := &Cluster{t: t, opts: options{
		seed: 1, logger: slog.New(slog.DiscardHandler), limit: DefaultTimeLimit,
	}}
	for _, o := range opts {
		o(&c.opts)
	}
	c.net = memnet.New(c.opts.seed)
	if c.opts.onDisk {
		c.dir = t.TempDir()
	}
	for i := range nodes {
		c.nodes = append(c.nodes, c.newNode(i))
		c.net.Host(c.nodes[i].Name) // fixes the addresses
	}
	t.Cleanup(c.stop)
	c.limit = time.AfterFunc(c.opts.limit, c.expire)
	for i := range nodes {
		c.start(i)
	}
	for i := range nodes {
		c.AwaitServing(i)
	}
	return c
}

func (c *Cluster) newNode(i int) *Node {
	name := fmt.Sprintf("c%02d", i+1)
	n := &Node{plate: &plate{freeSpace: c.opts.freeSpace}, Name: name, at: name, levels: format.OwnLevels()}
	if c.opts.levels != nil {
		n.levels.Oldest, n.levels.Newest = c.opts.levels(i)
	}
	c.openLoopback(n)
	return n
}

// Add starts another node, waits until it serves clients, and returns its number.
func (c *Cluster) Add() int {
	c.t.Helper()
	i := c.AddStopped()
	c.Restart(i)
	return i
}

// AddStopped adds a node without starting it. Start it with StartAgain or Restart.
func (c *Cluster) AddStopped() int {
	i := len(c.nodes)
	n := c.newNode(i)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, n)
	return i
}

// Nodes returns the number of nodes, including those that are down.
func (c *Cluster) Nodes() int { return len(c.nodes) }

// Node returns a node. The first one has number 0.
func (c *Cluster) Node(i int) *Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[i]
}

// Network returns the simulated network, for faults that Cluster has no method for. Nodes are
// on the host Node.Host, and clients on the host "client".
func (c *Cluster) Network() *memnet.Network { return c.net }

func (c *Cluster) start(i int) {
	c.t.Helper()
	n := c.nodes[i]
	c.leaveFolder(n)
	host := c.net.Host(n.Host())
	cfg := cluster.Config{
		Name: n.Name, BindIP: host.IP(), GossipPort: 7946, RaftPort: 8946, PeerPort: 17946,
		Bootstrap:       i == 0,
		ServerReference: cmp.Or(n.loopback[mqttPort], net.JoinHostPort(host.IP(), mqttPort)),
		Network:         versioned{host, n.levels, n.plate.spin(), &n.wall}, Logger: c.opts.logger,
	}
	for _, other := range c.nodes {
		cfg.Join = append(cfg.Join, other.Host()+":7946")
	}
	if c.opts.onDisk {
		cfg.Dir = filepath.Join(c.folder(n), "raft")
		cfg.MayCreate = func() error { return nil } // the folders stand for separate machines
	}
	if c.opts.config != nil {
		c.opts.config(i, &cfg)
	}
	if cfg.Disposable {
		cfg.Bootstrap = false
		cfg.Join = nil
	}
	cl := cluster.New(cfg)
	opts := []shoal.Option{
		shoal.WithCluster(cl), shoal.WithMemoryOnly(),
		shoal.WithLogger(c.opts.logger.With("node", n.Name)),
	}
	var d puller
	var app Application
	if !cfg.Witness {
		var more []shoal.Option
		more, d = c.serverOptions(i, host)
		if c.opts.app != nil {
			app = c.opts.app(i)
		}
		opts = slices.Concat(opts, more, app.Options)
	}
	b, err := shoal.New(opts...)
	if err != nil {
		c.t.Fatalf("clustertest: node %s: %v", n.Name, err)
	}
	startProcess(b)
	if err := b.Start(context.Background()); err != nil {
		c.t.Fatalf("clustertest: node %s does not start: %v", n.Name, err)
	}
	n.mu.Lock()
	_, n.member = b.Members()
	n.broker = b
	n.cluster = cl
	n.disk = d
	n.mu.Unlock()
	n.app = app.start(b, func(err error) {
		if n.Broker() == b {
			c.t.Errorf("clustertest: the application on node %s has failed: %v", n.Name, err)
		}
	})
}

// serverOptions returns the listeners, the store and the test's options for a node that serves
// clients. d is nil unless the nodes share a store.
func (c *Cluster) serverOptions(i int, host *memnet.Host) (opts []shoal.Option, d puller) {
	c.t.Helper()
	n := c.nodes[i]
	open := func(context.Context) (net.Listener, error) {
		return host.Listen(net.JoinHostPort(host.IP(), mqttPort))
	}
	l, err := open(context.Background())
	if err != nil {
		c.t.Fatalf("clustertest: node %s cannot listen: %v", n.Name, err)
	}
	opts = append(opts, shoal.WithListener(&listen.Managed{Listener: l, Reopen: open}))
	if c.opts.ws {
		ws, err := host.Listen(net.JoinHostPort(host.IP(), webSocketPort))
		if err != nil {
			c.t.Fatalf("clustertest: node %s cannot listen: %v", n.Name, err)
		}
		opts = append(opts, shoal.WithListener(listen.WebSocket(ws, "/mqtt", listen.WebSocketOptions{})))
	}
	if c.opts.broker != nil {
		opts = append(opts, c.opts.broker(i)...)
	} else if c.opts.app == nil {
		opts = append(opts, shoal.WithAnonymous())
	}
	if c.opts.shared != nil {
		h := c.opts.shared.handle(n.Name)
		h.freeSpace = c.opts.freeSpace
		d = h
		opts = append(opts, shoal.WithStorage(h))
	}
	return opts, d
}

// AwaitServing waits until a node serves clients, or until a witness has caught up.
func (c *Cluster) AwaitServing(i int) {
	c.t.Helper()
	b := c.nodes[i].Broker()
	if b == nil {
		c.t.Fatalf("clustertest: node %s is not running", c.nodes[i].Name)
	}
	if err := awaitReady(b); err != nil {
		c.t.Fatalf("clustertest: node %s does not serve after a minute: %v", c.nodes[i].Name, err)
	}
}

func awaitReady(b *shoal.Broker) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return b.Ready(ctx)
}

func (c *Cluster) hosts(nodes []int) []string {
	hosts := make([]string, len(nodes))
	for i, n := range nodes {
		hosts[i] = c.nodes[n].Host()
	}
	return hosts
}

// Restart starts a node that was killed or stopped, at the same address, and waits until it
// serves clients.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	c.StartAgain(i)
	c.AwaitServing(i)
}

// StartAgain is [Cluster.Restart] without waiting, for a node that cannot serve clients before
// other nodes are back.
func (c *Cluster) StartAgain(i int) {
	c.t.Helper()
	if c.nodes[i].Broker() != nil {
		c.t.Fatalf("clustertest: node %s is running", c.nodes[i].Name)
	}
	c.start(i)
}

// StartElsewhere is [Cluster.StartAgain] on another host: the node keeps its name and its data,
// but has other addresses.
func (c *Cluster) StartElsewhere(i int) {
	c.t.Helper()
	n := c.nodes[i]
	n.mu.Lock()
	n.moves++
	n.at = fmt.Sprintf("%s-%d", n.Name, n.moves)
	n.mu.Unlock()
	c.StartAgain(i)
}

// versioned is the network of a node whose program supports certain levels.
type versioned struct {
	*memnet.Host
	levels format.Levels
	disk   faults.Disk
	wall   *wall
}

func (v versioned) Disk() faults.Disk { return v.disk }

func (v versioned) Clocks() clock.Simulation { return v.wall.read }

func (v versioned) Levels() format.Levels { return v.levels }

// Upgrade simulates another version of the program from the next start of a node on: one that
// supports the levels oldest to newest of the cluster's formats. (The formats themselves are
// the same.) A release supports its own level and that of the release before it; docs/upgrading.md
// names them. See Level in [cluster.Status] and [WithLevels].
func (c *Cluster) Upgrade(i, oldest, newest int) {
	c.nodes[i].levels = format.Levels{Oldest: oldest, Newest: newest}
}

// Wipe deletes the data of a node that is down.
func (c *Cluster) Wipe(i int) {
	c.t.Helper()
	n := c.nodes[i]
	if n.Broker() != nil {
		c.t.Fatalf("clustertest: node %s is running", n.Name)
	}
	if c.dir == "" {
		return
	}
	n.folders++
	n.wasKilled = false // the killed broker still uses the old folder
	if err := os.RemoveAll(c.folder(n)); err != nil {
		c.t.Fatalf("clustertest: node %s: %v", n.Name, err)
	}
}

func (c *Cluster) stop() {
	c.limit.Stop()
	c.net.Heal()
	if s := c.opts.shared; s != nil {
		s.Fail(nil)
		s.Resume()
	}
	for i := range c.nodes {
		c.SlowDisk(i, 0)
		c.FullDisk(i, false)
		c.Resume(i)
	}
	var wg sync.WaitGroup
	for _, n := range c.nodes {
		n.mu.Lock()
		b := n.broker
		n.broker = nil
		n.mu.Unlock()
		if b == nil {
			continue
		}
		wg.Go(func() {
			defer n.app.stop()
			if err := endProcess(b); err != nil && !errors.Is(err, context.DeadlineExceeded) {
				c.t.Logf("clustertest: node %s: %v", n.Name, err)
			}
		})
	}
	wg.Wait()
	c.dying.Wait()
	// The gossip library does not wait for its last probes to end. In a bubble of synctest, their
	// timers would never fire after the test's function has returned, because time stands still.
	if inBubble() {
		time.Sleep(lastProbes)
	}
}

// lastProbes is the longest time that a probe can take: half a second, multiplied by up to nine
// when the library considers the node itself unhealthy.
const lastProbes = 6 * time.Second
