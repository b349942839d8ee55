package nemesis

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/history"
)

// With these kinds, the history of a simulated store is not one line. A node starts, stops or
// stands still at the same time. The cluster keeps its majority, and so must lose nothing.
const (
	storeReturnsEmpty Kind = "store-returns-empty"
	storeGoesBack     Kind = "store-goes-back" // to an older copy
	storeSplits       Kind = "store-splits"    // a partition gives it two primaries
)

// companion is what happens to a node beside such a fault. It is Step.Size modulo companions.
type companion int

const (
	startsFirst companion = iota // a new node reaches the store two seconds before the others
	startsAlone                  // it has the store to itself for longer than the lease
	stops
	pauses
	companions // how many there are
)

// storeHistory does what a step says if it is of one of these kinds. It returns whether it is.
func (f *faults) storeHistory(ctx context.Context, s Step, detail string) bool {
	switch s.Kind {
	case storeReturnsEmpty:
		f.loseStore(ctx, s, detail, f.c.(*simulated).store.Empty)
	case storeGoesBack:
		restore := f.c.(*simulated).store.Backup()
		sleep(ctx, s.For)
		f.loseStore(ctx, s, detail, restore)
	case storeSplits:
		f.splitStore(ctx, s, detail)
	default:
		return false
	}
	f.rec.Fault("store well", "", "")
	f.storeWell = time.Now()
	return true
}

// loseStore calls lose, which deletes data of the store.
func (f *faults) loseStore(ctx context.Context, s Step, detail string, lose func()) {
	c := f.c.(*simulated)
	node := s.Nodes[0]
	with := companion(s.Size) % companions
	if with == pauses && len(s.Nodes) > 2 {
		// The sessions of a node that is evicted before it has written them again are lost (gap
		// redis-loses-data). So the others take them over first.
		f.record(Pause, detail, node)
		c.Pause(node)
		sleep(ctx, noticed)
		defer f.resume(node)
	}
	f.rec.Fault(string(s.Kind), "", detail)
	switch with {
	case startsFirst, startsAlone:
		f.loseToNewcomer(ctx, newcomerOf(s, with), lose)
	case stops:
		lose()
		f.record(Stop, detail, node)
		c.Stop(node)
		sleep(ctx, rewritten)
		f.restart(node)
	default:
		lose()
	}
	sleep(ctx, rewritten)
}

// loseToNewcomer calls lose, and lets a new node write to the store before the others do.
func (f *faults) loseToNewcomer(ctx context.Context, n newcomer, lose func()) {
	c := f.c.(*simulated)
	var names []string
	for i := range c.Nodes() {
		names = append(names, c.Name(i))
		c.store.Hold(c.Name(i))
	}
	join := func() {}
	if n.unseen {
		join = c.store.Split(names...)
	}
	lose()
	added := c.c.AddStopped()
	n.run(ctx, f, added)
	join()
	c.store.Resume()
	f.joinAndLeave(ctx, added)
}

func (f *faults) resume(node int) {
	f.record("resume", "", node)
	f.c.Resume(node)
	f.c.AwaitServing(node)
}

// joinAndLeave requires that a node which no client knows becomes a member, and then removes it.
func (f *faults) joinAndLeave(ctx context.Context, added int) {
	c := f.c.(*simulated)
	sleep(ctx, 2*rewritten)
	c.c.AwaitServing(added)
	f.allServe()
	requireOneCluster(f.t, c.c)
	c.c.Leave(added)
}

// splitStore cuts one node off, and gives it another primary than the others.
func (f *faults) splitStore(ctx context.Context, s Step, detail string) {
	c := f.c.(*simulated)
	node := s.Nodes[0]
	with := companion(s.Size) % companions
	minority, majority := []int{c.at(node)}, c.all(s.Nodes[1:])
	if with == startsFirst || with == startsAlone {
		minority = append(minority, c.c.AddStopped())
	}
	onOldPrimary := minority
	if s.Size >= int(companions) {
		// The minority may found a cluster on the new primary. What that acknowledges is lost (gap
		// two-clusters-on-a-store), so it gets no new clients.
		onOldPrimary = majority
		defer c.refuseClients(node)()
	}
	var names []string
	for _, i := range onOldPrimary {
		names = append(names, c.c.Node(i).Name)
	}
	f.record(Partition, detail, node)
	f.rec.Fault(string(s.Kind), "", detail)
	for _, added := range minority[1:] {
		c.c.Network().Host(c.c.Node(added).Host())
	}
	c.c.Partition(minority, majority)
	// A primary waits two seconds for its replicas, and none of these takes over sooner.
	c.store.Hang()
	join := c.store.Split(names...)
	sleep(ctx, 2*time.Second)
	c.store.Resume()
	if len(minority) > 1 {
		newcomerOf(s, with).run(ctx, f, minority[1])
	}
	sleep(ctx, s.For)
	switch with {
	case stops:
		f.record(Stop, detail, node)
		c.Stop(node)
	case pauses:
		f.record(Pause, detail, node)
		c.Pause(node)
	}
	join()
	f.rec.Fault(history.FaultHeal, "", "")
	c.Heal()
	sleep(ctx, rewritten)
	switch with {
	case stops:
		f.restart(node)
	case pauses:
		f.resume(node)
	default:
		f.joinAndLeave(ctx, minority[1])
	}
	sleep(ctx, rewritten)
}

// requireOneCluster fails the test unless all nodes that run are members of the same cluster.
func requireOneCluster(t testing.TB, c *clustertest.Cluster) {
	t.Helper()
	var names []string
	var known [][]string
	for i := range c.Nodes() {
		if b := c.Node(i).Broker(); b != nil {
			if members, self := b.Members(); slices.Contains(members, self) {
				names = append(names, self)
				known = append(known, members)
			}
		}
	}
	for i, members := range known {
		for _, name := range names {
			if !slices.Contains(members, name) {
				t.Errorf("node %s has the members %v, and node %s is in another cluster",
					names[i], members, name)
			}
		}
	}
}

// mostSilent is how long the health may be ok while no client gets an acknowledgement. The clients
// need a part of that time to return after a fault.
const mostSilent = 8 * time.Second

// watchHealth fails the test if a node says for long that all is well while the cluster
// acknowledges nothing. It returns when ctx ends.
func (s *simulated) watchHealth(ctx context.Context, t testing.TB, w *workload) {
	t.Helper()
	acknowledged := uint64(0)
	since := time.Now()
	for ctx.Err() == nil && !w.settling.Load() {
		sleep(ctx, time.Second)
		now := w.acknowledged.Load()
		if now != acknowledged || !s.isHealthy(ctx, w) {
			acknowledged = now
			since = time.Now()
		}
		if time.Since(since) > mostSilent {
			t.Errorf("seed %d: the health has been ok since %s, and nothing was acknowledged",
				w.seed, since.Format(time.TimeOnly))
			return
		}
	}
}

// isHealthy reports whether the status is ok on any node that has a publisher. Otherwise all
// publishers may wait for a CONNACK from a node that is cut off, and says so.
func (s *simulated) isHealthy(ctx context.Context, w *workload) bool {
	for node := range s.Nodes() {
		b := s.broker(node)
		publishesThere := func(c *client) bool {
			return len(c.like.topics) > 0 && c.node.Load() == int64(node)
		}
		if b == nil || !slices.ContainsFunc(w.clients, publishesThere) {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
		status, err := b.ClusterStatus(asking)
		cancel()
		if err == nil && status.Health == shoal.HealthOK {
			return true
		}
	}
	return false
}
