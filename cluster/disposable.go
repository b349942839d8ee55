package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/cluster/internal/raftlog"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/setting"
)

const (
	// disposableLevel is the format level with which the log of disposable replicas starts. The log
	// does not say so, and all releases must apply its first entries alike.
	disposableLevel = 7
	// removeReplicaAfter is their default of Config.RemoveLostAfter.
	removeReplicaAfter = 10 * time.Second
)

// setDisposableDefaults sets the defaults in which a disposable replica differs.
func (c *Config) setDisposableDefaults() {
	// A new name for each start keeps raft from taking the replica for one that had a log.
	suffix := fmt.Sprintf("-%08x", rand.Uint32())
	if c.Name == "" {
		c.Name, _ = os.Hostname()
		c.Name = cmp.Or(c.Name, "replica")
	}
	c.Name = c.Name[:min(len(c.Name), maxName-len(suffix))] + suffix
	c.RemoveLostAfter = cmp.Or(c.RemoveLostAfter, removeReplicaAfter)
	if ip, err := netip.ParseAddr(c.BindIP); err == nil && ip.IsLoopback() {
		c.GossipPort = cmp.Or(c.GossipPort, AnyPort)
	}
}

func (c Config) validateDisposable(bad func(field, format string, args ...any)) {
	for _, f := range []struct {
		field string
		set   bool
	}{
		{"Dir", c.Dir != ""},
		{"Join", len(c.Join) > 0},
		{"Discovery", c.Discovery != nil},
		{"Resolver", c.Resolver != nil},
		{"GossipKeys", len(c.GossipKeys) > 0},
		{"Bootstrap", c.Bootstrap},
		{"ExpectNodes", c.ExpectNodes != 0},
		{"Witness", c.Witness},
	} {
		if f.set && c.Disposable {
			bad(f.field, "is set, but a Disposable replica has its data and finds its cluster in the store: remove one of the two")
		}
	}
}

// disposableHandle gives the embedded field of Cluster a name that is not exported.
type disposableHandle = clusterapi.StatelessHandle

// replica implements clusterapi.StatelessLog. It is also the Discovery of its Cluster.
type replica struct {
	c       *Cluster
	taken   atomic.Bool   // a broker has asked for the Log
	entered atomic.Bool   // Enter has been called
	listed  chan []string // capacity 1: the addresses that Run has not passed on yet
	// closing has the goroutines that close the meshes of earlier clusters.
	closing sync.WaitGroup

	// These are guarded by Cluster.startMu.
	clusterID uint64
	founds    bool
	abandoned bool
}

// replicaOf returns nil without Config.Disposable.
func replicaOf(c *Cluster) *replica {
	p, _ := c.cfg.Discovery.(*replica)
	return p
}

// makeDisposable is the part of New for Config.Disposable.
func makeDisposable(c *Cluster) {
	// Until it enters a cluster, the replica has an ID that no other one has.
	p := &replica{c: c, listed: make(chan []string, 1), clusterID: rand.Uint64()}
	c.cfg.Discovery = p
	c.disposableHandle = clusterapi.NewStatelessHandle(func() clusterapi.StatelessLog {
		p.taken.Store(true)
		return p
	})
	c.LeaveOnClose()
}

var errHidden = errors.New("cluster.Config.Disposable: the broker cannot reach this Cluster; " +
	"pass it to WithCluster directly, or embed the *cluster.Cluster in your type")

// Abandon implements clusterapi.StatelessLog.
func (p *replica) Abandon() {
	p.c.startMu.Lock()
	defer p.c.startMu.Unlock()
	if p.abandoned || p.c.isClosed() {
		return
	}
	p.abandoned = true
	r := runningOf(p.c)
	r.log.Abandon()
	r.mesh.Disconnect()
	// A batch that the broker has received may wait until the next cluster has started.
	p.closing.Go(r.mesh.Close)
}

// Enter implements clusterapi.StatelessLog.
func (p *replica) Enter(id uint64, found bool) error {
	c := p.c
	c.startMu.Lock()
	defer c.startMu.Unlock()
	if c.isClosed() {
		return shoal.ErrClosed
	}
	p.clusterID = id
	p.founds = found
	p.entered.Store(true)
	old := runningOf(c)
	self := old.self
	self.Incarnation = raftlog.NewIncarnation(faults.Wall(c.cfg.Network))
	c.finder.Store(newFinder(c))
	r, err := start(c, self, old.sm)
	if err != nil {
		return err
	}
	p.abandoned = false
	c.running.Store(r)
	old.replace()
	return nil
}

// Address implements clusterapi.StatelessLog.
func (p *replica) Address() string { return p.c.Addr() }

// SetAddresses implements clusterapi.StatelessLog.
func (p *replica) SetAddresses(list []string) {
	select {
	case <-p.listed:
	default:
	}
	p.listed <- list
}

// Run implements shoal.Discovery. It also lists the members, since the store may lose its data.
func (p *replica) Run(ctx context.Context, _ shoal.Node, update func([]shoal.Node)) error {
	var last []string
	for {
		var list []string
		select {
		case list = <-p.listed:
		case <-ctx.Done():
			return nil
		}
		for _, member := range p.c.Status().Nodes {
			list = append(list, member.Attributes[AttributePeer])
		}
		slices.Sort(list)
		list = slices.Compact(list)
		if slices.Equal(list, last) {
			continue
		}
		last = list
		nodes := make([]shoal.Node, len(list))
		for i, addr := range list {
			nodes[i].Attributes = map[string]string{AttributePeer: addr}
		}
		update(nodes)
	}
}

// whyNoLeader implements raftlog.Disposable.WhyNoLeader.
func (p *replica) whyNoLeader(unreached []string) string {
	if !p.entered.Load() {
		return "" // it waits for the store, and the broker says why
	}
	return setting.Sprintf(p.c.cfg.Logger, "this replica has no leader, and does not reach the "+
		"replicas at %v. If these have ended, it forms the cluster again by itself. If they run, "+
		"check the network, and that each has its own address as {BindIP}", unreached)
}
