package node

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// A disposable replica belongs to whichever cluster holds the lease of the shared store. It renews
// that lease only while it has a lease from its leader, which proves that the cluster has a
// majority. So after the loss of the majority, the store's lease ends, and one replica acquires it
// and founds the next cluster. The others find that one in the store, and join it.
//
// The next cluster has a new replicated log, and begins with a cold start. Nothing of the earlier
// log is kept: a replica that remains may lack its last entries, while the store has everything
// that was acknowledged.
//
// For the rest of the node, the change is an eviction that is followed by an empty snapshot. Log
// indexes must keep growing for that, so those of each cluster begin with the first epoch of its
// generation; see Member.FirstIndex.

// stepReplica is one step of run on a disposable replica.
func (s *storeLease) stepReplica(ctx context.Context) {
	n := s.n
	own := lease.Record{
		Name: n.Name(), Cluster: s.cluster, Address: s.replica.Address(),
		Spaces: n.Mirror().CanarySpaces(),
	}
	if err := s.update(ctx, own, n.Replicator().Serving()); err != nil {
		s.report(err)
		return
	}
	holder, held := s.lease.Holder()
	hasBegun := held && holder.Cluster.Generation == s.lease.Generation()
	if s.lease.Generation() > s.cluster.Generation || hasBegun && holder.Cluster != s.cluster {
		s.leaveCluster()
	}
	switch {
	case held && holder.Cluster == s.cluster:
		s.report(nil)
		s.replica.SetAddresses(s.lease.Addresses(s.cluster))
	case n.IsLeaving():
	case hasBegun && holder.Cluster.ID != 0 &&
		fsm.FirstEpochOf(holder.Cluster.Generation) > n.FirstIndex():
		s.enterCluster(holder.Cluster, false)
	default:
		next, err := s.lease.Acquire(ctx, rand.Uint64()|1)
		s.report(err)
		if err == nil {
			s.enterCluster(next, true)
		}
	}
}

// leaveCluster disconnects the clients of this replica and drops its sessions, if it has a cluster.
func (s *storeLease) leaveCluster() {
	if s.cluster == (lease.Cluster{}) {
		return
	}
	s.n.SetStoreLease(time.Now())
	s.n.Log().Warn("the cluster of this replica has lost the lease of the store, and has ended",
		"node", s.n.Name(), "generation", s.cluster.Generation)
	s.cluster = lease.Cluster{}
	s.replica.Abandon()
	if s.n.IsUp() {
		s.n.onEvicted()
		s.n.MemberChanged(s.n.Name())
	}
}

// enterCluster makes this replica found a cluster, or join it.
func (s *storeLease) enterCluster(next lease.Cluster, found bool) {
	n := s.n
	s.leaveCluster()
	s.replica.Abandon()
	n.resetState(next.Generation)
	for {
		err := s.replica.Enter(next.ID, found)
		if err == nil {
			break
		}
		if errors.Is(err, errs.ErrClosed) || n.IsLeaving() {
			n.halted.Store(true) // so that it leaves the lease to others
			return
		}
		n.SetWaitReason(err.Error())
		n.Log().Error("this replica cannot open its ports; retrying", "node", n.Name(), "error", err)
		n.Sleep(lease.Interval)
	}
	n.Log().Info("this replica enters the cluster of the store", "node", n.Name(),
		"generation", next.Generation, "founder", found)
	s.cluster = next
	syncx.Notify(s.wake)
}

// resetState replaces the replicated state by the one with which a generation begins. No log is
// being applied.
func (n *clusterNode) resetState(generation uint64) {
	first := fsm.FirstEpochOf(generation)
	for _, name := range n.OtherMembers() {
		n.HandledBatches().Forget(name)
		n.b.Tenants().ForgetQueuesOf(name)
	}
	n.clearReplicated()
	n.State().Reset(first, 0)
	n.b.Tables().Replace(new(table.State))
	n.Mirror().Advance(0)
	n.Rounds().Reset()
	n.BeginLog(first)
}
