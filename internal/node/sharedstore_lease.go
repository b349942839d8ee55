package node

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/disposable"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/mirror"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// Only one cluster at a time may use a shared store: the one that holds its lease (package lease).
// A new cluster acquires the lease before its cold start, and all its nodes renew it.
//
// A node serves clients for the duration of the lease from the beginning of each renewal. So a node
// that has stood still looks at the store before it serves again. A renewal that the store does not
// answer counts too, because an outage of the store must not stop clients that do not need it.
//
// A node that finds a later generation in the store has an outdated state, and stops for good. A
// disposable replica joins the later cluster instead (disposable.go).

// storeLease keeps the lease of the shared store for this node.
type storeLease struct {
	n       *clusterNode
	replica disposable.Log // nil unless this node is a disposable replica
	wake    chan struct{}
	// wanted asks for a generation for a new cluster, and acquired has the answer. A node acquires
	// only one, since a second one would supersede its own cluster.
	wanted   atomic.Bool
	acquired atomic.Uint64

	// Only the goroutine of run uses the rest.
	lease        *lease.Lease
	cluster      lease.Cluster // of this node
	waitingSince time.Time     // zero unless this node waits for the lease
	warnedAt     time.Time
}

// run keeps the lease until the node stops.
func (s *storeLease) run() {
	ctx := s.n.Context()
	step := s.stepNode
	if s.replica != nil {
		step = s.stepReplica
	}
	for !s.n.halted.Load() {
		step(ctx)
		// The random part keeps nodes apart whose claims have met.
		pause := lease.Interval - rand.N(lease.Interval/10)
		if s.replica != nil && !s.n.Serving() {
			pause /= 4
		}
		select {
		case <-time.After(pause):
		case <-s.wake:
		case <-ctx.Done():
			return
		}
	}
}

// stepNode is one step of run on an ordinary node. It renews the lease also while its cluster has
// no majority, since that may return with its state.
func (s *storeLease) stepNode(ctx context.Context) {
	if generation := s.n.Generation(); generation != 0 && s.n.IsUp() {
		s.cluster.Generation = generation
	}
	own := lease.Record{Name: s.n.Name(), Cluster: s.cluster}
	switch {
	case s.cluster.Generation != 0:
		s.report(nil)
		if s.update(ctx, own, true) == nil && s.lease.Generation() > s.cluster.Generation {
			s.stopSuperseded()
		}
	case s.wanted.Swap(false) && s.acquired.Load() == 0:
		syncx.Sleep(ctx, rand.N(mirror.StartInterval/5)) // all nodes of the cluster try it now
		var next lease.Cluster
		err := s.update(ctx, own, false)
		if err == nil {
			next, err = s.lease.Acquire(ctx, 0)
		}
		if err == nil {
			s.acquired.Store(next.Generation)
		}
		s.report(err)
	}
}

// update is Lease.Update. It lets this node serve unless the store says otherwise.
func (s *storeLease) update(ctx context.Context, own lease.Record, renew bool) error {
	end := time.Now().Add(lease.Duration)
	err := s.lease.Update(ctx, own, renew)
	holder, _ := s.lease.Holder()
	switch {
	case err != nil && own.Cluster.Generation != 0:
		s.n.SetStoreLease(end)
	case err == nil && renew && holder.Cluster == own.Cluster:
		s.n.SetStoreLease(end)
		_ = s.lease.Maintain(ctx, s.n.IsMember) // the next renewal tries again
	}
	return err
}

// generation returns the generation with which this node may begin a cold start, or 0 if it must
// ask again later.
func (s *storeLease) generation() uint64 {
	if generation := s.n.Generation(); generation != 0 {
		return generation // it is a replica, or the first restorer has failed
	}
	generation := s.acquired.Load()
	if generation == 0 {
		s.wanted.Store(true)
		syncx.Notify(s.wake)
	}
	return generation
}

// report tells the status and the log why this node waits for the lease. err is nil if it does not.
func (s *storeLease) report(err error) {
	if err == nil || s.n.Serving() {
		s.n.SetWaitReason("")
		s.waitingSince = time.Time{}
		return
	}
	why := fmt.Sprintf("this node cannot reach the store, which says whether it may begin a cluster: %v", err)
	if errors.Is(err, lease.ErrHeld) {
		why = fmt.Sprintf("%v; this node waits until all nodes of that cluster have stopped, or have "+
			"been silent for %s. If both clusters are to run, give each its own store", err, lease.Duration)
	}
	s.n.SetWaitReason(why)
	if s.waitingSince.IsZero() {
		s.waitingSince = time.Now()
	}
	if time.Since(s.waitingSince) > 2*time.Second && time.Since(s.warnedAt) > time.Minute {
		s.warnedAt = time.Now()
		s.n.Log().Warn("this node does not serve clients", "node", s.n.Name(), "reason", why)
	}
}

// stopSuperseded ends the service of this node for good.
func (s *storeLease) stopSuperseded() {
	n := s.n
	n.SetStoreLease(time.Now())
	if n.halted.Swap(true) {
		return
	}
	why := setting.Sprintf(n.Log(), "a later cluster has used the store, so the state of this "+
		"cluster is outdated: stop all nodes that say this, empty their {Dir}, and start them again")
	n.Halt(why)
	n.Log().Error("this node does not serve clients", "node", n.Name(), "reason", why,
		"generation", s.cluster.Generation, "generation_of_store", s.lease.Generation())
	_ = n.Replicator().Close() // Stop closes it again, and returns the error
	n.onEvicted()
	n.MemberChanged(n.Name())
}

// release gives up this node's part of the lease, after run has returned.
func (s *storeLease) release(ctx context.Context) {
	if err := s.lease.Release(context.WithoutCancel(ctx)); err != nil {
		s.n.Log().Info("the lease of the store was not released, and ends by itself",
			"node", s.n.Name(), "after", lease.Duration, "error", err)
	}
}
