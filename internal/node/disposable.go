package node

import (
	"context"
	"errors"
	"math/rand/v2"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// A disposable replica belongs to whichever cluster holds the lease of the shared store. It renews
// that lease only while it has a lease from its leader, which proves that the cluster has a
// majority. So after the loss of the majority, the store's lease ends, and one replica acquires it
// and founds the next cluster. The others find that one in the store, and join it.
//
// The next cluster has a new replicated log, and starts with a cold start. Nothing of the earlier
// log is kept: a replica that remains may lack its last entries, while the store has everything
// that was acknowledged.
//
// For the rest of the node, the change is an eviction that is followed by an empty snapshot. Log
// indexes must keep growing for that. So replicas add the first epoch of their cluster's present
// generation to each index, and a replica enters only a generation above its last one.

// stepReplica is one step of run on a disposable replica.
func (s *storeLease) stepReplica(ctx context.Context) error {
	n := s.n
	own := lease.Record{
		Name: n.Name(), Cluster: s.cluster, Address: s.replica.Address(),
		Spaces: n.Mirror().CanarySpaces(),
	}
	var err error
	if s.hasCluster() {
		err = s.keep(ctx, own, n.Replicator().Serving())
	} else {
		err = s.lease.Update(ctx, own, false)
	}
	if err != nil {
		return err
	}
	holder, held := s.lease.Holder()
	isOwn := held && holder.Cluster.Is(s.cluster)
	switch {
	case s.hasCluster() && (isOwn || n.Replicator().Serving()):
		s.replica.SetAddresses(s.lease.Addresses(s.cluster))
	case n.IsLeaving():
	case held && holder.Cluster.ID != 0 && holder.Cluster.Generation > s.cluster.Generation:
		s.enterCluster(holder.Cluster, holder.First, false)
	default:
		next, err := s.acquire(ctx, rand.Uint64()|1)
		if err != nil {
			return err
		}
		s.enterCluster(next, next.Generation, true)
	}
	return nil
}

// hasCluster reports whether this replica belongs to a cluster, or is joining one.
func (s *storeLease) hasCluster() bool { return s.cluster.ID != 0 }

// leaveCluster disconnects the clients of this replica and drops its sessions, if it has a cluster.
func (s *storeLease) leaveCluster() {
	if !s.hasCluster() {
		return
	}
	n := s.n
	n.SetStoreLease(clock.Deadline{})
	n.Log().Warn("the cluster of this replica has lost the lease of the store, and has ended",
		"node", n.Name(), "generation", s.cluster.Generation)
	endDiscard := s.gate.Discard()
	s.replica.Abandon()
	s.cluster = lease.Cluster{Generation: max(s.cluster.Generation, n.Generation())}
	s.displaced = false
	s.withoutMajority = 0
	s.otherRenewal = renewal{}
	if n.IsUp() {
		n.onEvicted()
		n.MemberChanged(n.Name())
	}
	// The next cluster gives this replica sessions only after this failover.
	n.failovers.add(&failover{discard: true, term: n.Term(), afterDiscard: func() {
		_ = ack.Await(n.Context(), func(a *ack.Pending) {
			n.SharedWriter().Await(a, kv.Wait{DespiteFailure: true})
		})
		endDiscard()
	}})
}

// enterCluster makes this replica found a cluster, or join it. first is the generation with which
// that cluster started.
func (s *storeLease) enterCluster(next lease.Cluster, first uint64, found bool) {
	n := s.n
	s.leaveCluster()
	s.replica.Abandon()
	n.resetState(first)
	n.BeginLog(fsm.FirstEpochOf(next.Generation))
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

// indexBase returns what this node adds to the indexes of the replicated log.
func (n *clusterNode) indexBase() uint64 {
	if n.FirstIndex() == 0 {
		return 0
	}
	return fsm.FirstEpochOf(n.Generation())
}

// resetState replaces the replicated state by the one with which a generation starts. No log is
// being applied.
func (n *clusterNode) resetState(generation uint64) {
	for _, name := range n.OtherMembers() {
		n.HandledBatches().Forget(name)
		n.b.Tenants().ForgetQueuesOf(name)
	}
	n.clearReplicated()
	n.State().Reset(fsm.FirstEpochOf(generation), 0)
	n.b.Tables().Replace(new(table.State))
	n.Mirror().Advance(0)
	n.Rounds().Reset()
}
