package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/persist"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// Only one cluster at a time may use a shared store: the one that holds its lease (package lease).
// A new cluster acquires the lease before its cold start, and all its nodes renew it.
//
// A node serves clients for the duration of the lease from the start of each renewal. So a node
// that has stood still looks at the store before it serves again. A renewal that the store does not
// answer counts for serving too, because an outage of the store must not stop clients that do not
// need it. It does not count for writing to the store.
//
// sharedstore_stranger.go has what a node does when it finds another cluster in the store, and
// sharedstore_mark.go what it does when it starts on an older copy.

// storeLease keeps the lease of the shared store for this node.
type storeLease struct {
	uptime  *clock.Uptime // counts the lease, also through a suspend
	n       *clusterNode
	replica clusterapi.StatelessLog // nil unless this node is a disposable replica
	gate    lease.Gate
	wake    chan struct{}
	// A new cluster of named nodes needs a generation before its cold start. The method generation
	// sets wanted, and run then acquires the store's lease and puts the generation into acquired.
	// A node acquires only one generation. If it acquired a second one, its own cluster would find
	// a later generation in the store, and would end as if another cluster had taken over.
	wanted   atomic.Bool
	acquired atomic.Uint64
	// fencedOut is the last generation in which the store has refused a write that it should have
	// accepted; see checkStale.
	fencedOut       atomic.Uint64
	checkedJoin     atomic.Uint64             // see isStoreChecked
	unnamed         atomic.Bool               // see noteName
	startedBehindAt atomic.Pointer[time.Time] // see checkMark
	runs            storeRuns

	// Only the goroutine of run uses the rest.
	lease   *lease.Lease
	cluster lease.Cluster // of this node
	// displaced is set from the time at which this node finds another cluster in the store, until
	// it has renewed the lease again.
	displaced bool
	// withoutMajority is how long this node has reached the store, but had no lease from a leader.
	withoutMajority time.Duration
	updatedAt       time.Time
	waitingSince    time.Time // zero unless this node waits for the lease
	warning         syncx.Seldom
	toldOfWatch     bool
	otherRenewal    renewal // that this node looks for in the store
	unnamedSince    time.Time
	hasUsedStore    bool   // the gate has been open after a renewal
	mark            uint64 // the last one that keepMark has written
	markedAt        time.Time
}

func newStoreLease(n *clusterNode, cfg lease.Config, replica clusterapi.StatelessLog) *storeLease {
	s := &storeLease{n: n, replica: replica, wake: make(chan struct{}, 1)}
	cfg.Simulation = n.b.Clock().Source.Simulation
	s.uptime = clock.NewUptime(cfg.Simulation)
	s.gate.Raised = func() uint64 { return n.State().Store().Raised }
	s.gate.Losses = func() (lostAt, wholeAt time.Time) { return n.Mirror().Losses() }
	s.gate.MayOpen = s.isStoreChecked
	s.gate.Renew = func() { syncx.Notify(s.wake) }
	cfg.Disposable = replica != nil
	s.lease = lease.New(cfg, &s.gate)
	return s
}

// run keeps the lease until the node stops.
func (s *storeLease) run() {
	defer s.gate.Stop()
	ctx := s.n.Context()
	step := s.stepNode
	if s.replica != nil {
		step = s.stepReplica
	}
	for !s.n.halted.Load() {
		s.followLog()
		err := step(ctx)
		if !errors.Is(err, errNoNews) {
			s.gate.Attempted(err)
			s.report(err)
		}
		// The random part keeps nodes apart whose claims have met.
		pause := lease.Interval - rand.N(lease.Interval/10)
		if s.displaced || s.replica != nil && !s.n.Serving() {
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

// followLog brings s.cluster up to date with the replicated state. While a node that is no member
// replays the log, that state may be an old one.
func (s *storeLease) followLog() {
	if !s.n.IsUp() {
		return
	}
	s.cluster.Generation = max(s.cluster.Generation, s.n.Generation())
	if s.cluster.Founded == 0 && s.cluster.Generation != 0 {
		s.cluster.Founded = s.n.State().Store().Founded
	}
}

// stepNode is one step of run on a named node. It renews the lease also while its cluster has no
// majority, since that may return with its state.
func (s *storeLease) stepNode(ctx context.Context) (err error) {
	own := lease.Record{Name: s.n.Name(), Cluster: s.cluster}
	switch {
	case s.cluster.Generation != 0:
		err = s.keep(ctx, own, !s.displaced || s.n.Replicator().Serving())
	case s.wanted.Swap(false) && s.acquired.Load() == 0:
		// All nodes of the cluster try it now.
		syncx.Sleep(ctx, rand.N(persist.CanaryStartInterval/5))
		err = s.lease.Update(ctx, own, false)
		if err == nil {
			var next lease.Cluster
			next, err = s.acquire(ctx, 0)
			s.acquired.Store(next.Generation)
		}
		if errors.Is(err, lease.ErrHeld) && s.n.Generation() != 0 {
			return errNoNews // another node of this cluster was first
		}
	default:
		err = s.lease.Read(ctx)
		if !isNameError(err) {
			return errNoNews
		}
	}
	if isNameError(err) && !s.gate.HasConfirmed() {
		s.halt(ctx, s.explain(err))
	}
	return err
}

// errNoNews is the result of a step that has not tried to get the lease.
var errNoNews = errors.New("this node has no cluster yet")

func isNameError(err error) bool {
	_, is := errors.AsType[*lease.NameError](err)
	return is
}

// acquire starts a new cluster.
func (s *storeLease) acquire(ctx context.Context, id uint64) (lease.Cluster, error) {
	next, before, err := s.lease.Acquire(ctx, id)
	if err != nil {
		return lease.Cluster{}, err
	}
	if log := s.n.Log(); s.lease.HasOtherSecret(before) {
		log.Warn("this node starts a cluster with the data of a cluster that had another secret",
			"node", s.n.Name(), "remedy", setting.Sprintf(log, "unless you have changed the secret, "+
				"stop this node, and give its cluster its own {WithPrefix}; a {WithClusterName} "+
				"prevents this mistake"))
	}
	return next, nil
}

// keep writes the record of a node that has a cluster, and acts on what it then finds in the store.
func (s *storeLease) keep(ctx context.Context, own lease.Record, renew bool) error {
	end := s.uptime.After(lease.Duration)
	joinIndex := s.n.JoinIndex()
	checksStore := !s.isStoreChecked()
	if checksStore {
		// The member that has answered before may have left since.
		s.otherRenewal = cmp.Or(s.askRenewal(ctx), s.otherRenewal)
	}
	err := s.lease.Update(ctx, own, renew)
	s.countWithoutMajority(err == nil)
	if isNameError(err) {
		s.suspend()
	}
	if err != nil {
		s.serveDespiteFailure(end)
		return err
	}
	standing := s.lease.Standing()
	if standing == lease.Displaced {
		s.suspend()
		return s.meetHolder(ctx)
	}
	if err := s.checkMark(); err != nil {
		s.suspend()
		if !s.storeHas(s.otherRenewal) {
			return errOtherPrimary // the cluster is working, so no operator is needed
		}
		return err
	}
	if standing == lease.Waits {
		return nil
	}
	if standing == lease.Outgrown && renew {
		return s.takeBack(ctx, s.lease.GenerationNeeded())
	}
	if checksStore {
		if !s.storeHas(s.otherRenewal) {
			s.suspend()
			return errOtherPrimary
		}
		s.otherRenewal = renewal{}
		s.checkedJoin.Store(joinIndex)
	}
	s.displaced = false
	if !renew {
		return nil
	}
	if s.n.IsUp() && s.isStoreChecked() {
		s.lease.Confirm()
	}
	s.hasUsedStore = true
	s.gate.Open(end)
	s.n.SetStoreLease(end)
	s.maintain(ctx)
	return nil
}

// countWithoutMajority follows each Update of a node that has a cluster.
func (s *storeLease) countWithoutMajority(reachesStore bool) {
	// A longer time does not count, because the other nodes may have stood still too.
	elapsed := min(time.Since(s.updatedAt), 2*lease.Interval)
	s.updatedAt = time.Now()
	if reachesStore && !s.n.Replicator().Serving() {
		s.withoutMajority += elapsed
	} else {
		s.withoutMajority = 0
	}
}

// serveDespiteFailure follows a renewal that the store has not answered.
func (s *storeLease) serveDespiteFailure(end clock.Deadline) {
	if s.displaced {
		return
	}
	s.n.SetStoreLease(end)
	if s.n.SharedWriter().IsSharded() {
		s.gate.Open(end) // the shard with the lease must not stop the other shards
	}
}

// suspend keeps this node from serving and from writing, until it has renewed the lease again.
func (s *storeLease) suspend() {
	s.displaced = true
	s.gate.Close()
	s.n.SetStoreLease(clock.Deadline{})
}

// maintain follows a renewal. If something fails, it is repeated after the next one.
func (s *storeLease) maintain(ctx context.Context) {
	n := s.n
	s.keepMark(ctx) // first, because an empty store that has got its holder needs a mark
	_ = s.lease.Maintain(ctx, n.State().Members())
	s.noteName()
	s.keepRuns(ctx)
	if n.IsUp() && n.HasLevel(release.FormatLevel) {
		_ = s.lease.RecordLevel(ctx)
	}
	if !n.IsUp() {
		return
	}
	if s.fencedOut.Swap(0) == s.cluster.Generation {
		_ = s.takeBack(ctx, s.cluster.Generation+1)
	}
	// Named nodes have no ID. After a restart, they know their cluster by its time of founding.
	if s.replica == nil && s.cluster.Founded == 0 {
		holder, _ := s.lease.Holder()
		founded := holder.Cluster.Founded
		if founded == 0 {
			founded = uint64(time.Now().UnixNano())
		}
		identify := fsm.StoreCommand(fsm.StoreIdentify, founded)
		n.Replicator().ProposeAsync(identify, func(any, error) {})
	}
}

// noteName sets unnamed if the store has lacked the name of the cluster for a while.
func (s *storeLease) noteName() {
	if !s.lease.LacksName() {
		s.unnamedSince = time.Time{}
	} else if s.unnamedSince.IsZero() {
		s.unnamedSince = time.Now()
	}
	s.unnamed.Store(!s.unnamedSince.IsZero() && time.Since(s.unnamedSince) > 3*lease.Interval)
}

// lossWarningTime is how long the status warns that the store has lost data.
const lossWarningTime = time.Hour

// StoreWarnings implements engine.Node.
func (n *clusterNode) StoreWarnings() (warnings []string) {
	s := n.storeLease
	if s == nil {
		return nil
	}
	if s.unnamed.Load() {
		warnings = append(warnings, setting.Sprintf(n.Log(), "the store does not record the name "+
			"of the cluster, and so accepts any node: give all nodes the same {WithClusterName}"))
	}
	if time.Since(n.Mirror().LastSettledLoss()) < lossWarningTime || s.hasStartedBehind() {
		warnings = append(warnings, "within the last hour, the store has lost data, or another "+
			"cluster has used it; the nodes write their data again, and their logs say more")
	}
	return warnings
}

// generation returns the generation with which this node may start a cold start, or 0 if it must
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
		s.toldOfWatch = false
		return
	}
	why := s.explain(err)
	s.n.SetWaitReason(why)
	if errors.Is(err, lease.ErrWatching) {
		if !s.toldOfWatch {
			s.n.Log().Info("this node waits", "node", s.n.Name(), "reason", why)
		}
		s.toldOfWatch = true
		return
	}
	if s.waitingSince.IsZero() {
		s.waitingSince = time.Now()
	}
	if time.Since(s.waitingSince) > 2*time.Second && s.warning.Due(time.Minute) {
		s.n.Log().Warn("this node does not serve clients", "node", s.n.Name(), "reason", why)
	}
}

// explain returns the reason and the remedy for an error of a step.
func (s *storeLease) explain(err error) string {
	log := s.n.Log()
	switch {
	case isNameError(err) && s.gate.HasConfirmed():
		return fmt.Sprintf("%v. Check the address of the store. If it is right, keep the nodes of "+
			"this cluster running, because only they may have its data: stop the other cluster, "+
			"and delete the name in the store, as docs/redis.md shows", err)
	case isNameError(err):
		return setting.Sprintf(log, "%v. If this node belongs to another cluster, give that its own "+
			"{WithPrefix} or its own store; otherwise correct {WithClusterName}", err)
	case errors.Is(err, errBehindLog):
		return setting.Sprintf(log, "%v, so this node leaves its data alone. To go on with the data in "+
			"the store, stop all nodes, empty their {Dir}, and start them again. To go on with the "+
			"log, and delete from the store what the log does not have, add the entry keep-log to "+
			"the store, as docs/redis.md shows", errBehindLog)
	case errors.Is(err, errDisplaced), errors.Is(err, errOtherPrimary),
		errors.As(err, new(*release.LevelError)):
		return err.Error()
	case errors.Is(err, lease.ErrHeld):
		return setting.Sprintf(log, "%v; this node waits until all nodes of that cluster have "+
			"stopped, or have been silent for %s. If both clusters are to run, give each its own "+
			"{WithPrefix} or its own store", err, lease.Duration)
	case errors.Is(err, lease.ErrWatching):
		return fmt.Sprintf("%v; this node watches it for %s before it founds a cluster, because a "+
			"working cluster may be about to write its data again", lease.ErrWatching, lease.Duration)
	case errors.Is(err, kv.ErrIsolated):
		return fmt.Sprintf("this replica has lost the majority of its cluster, and the primary of "+
			"the store has lost all its replicas. Both may be cut off from a working cluster, so "+
			"this replica founds none until the primary has a replica again, or for %s",
			kv.IsolationLimit)
	}
	return fmt.Sprintf("this node cannot reach the store, which says whether it may serve: %v", err)
}

// halt ends the service of a named node permanently.
func (s *storeLease) halt(ctx context.Context, why string) {
	n := s.n
	s.suspend()
	if n.halted.Swap(true) {
		return
	}
	s.gate.Discard()
	n.Halt(why)
	n.Log().Error("this node does not serve clients", "node", n.Name(), "reason", why)
	_ = n.Replicator().Close() // Stop closes it again, and returns the error
	n.onEvicted()
	n.MemberChanged(n.Name())
	s.release(ctx)
}

// release gives up this node's part of the lease. No renewal may follow.
func (s *storeLease) release(ctx context.Context) {
	if err := s.lease.Release(context.WithoutCancel(ctx)); err != nil {
		s.n.Log().Info("the lease of the store was not released, and ends by itself",
			"node", s.n.Name(), "after", lease.Duration, "error", err)
	}
}
