package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// When the shared store restarts from a snapshot, the running nodes write their sessions again. The
// sessions of a node that is down stay as the snapshot has them. So a session that is read from the
// store at such a time is marked as after a loss, and its client gets Session Present 0.
//
// The store's record of its runs says that it has gone back (lease.CompareRuns). The mirror writer
// leaves that record outdated until the nodes that have failed with the store are evicted.

// goneBackTime is how long the record stays outdated.
const goneBackTime = 2 * lease.Duration

// storeRuns is what a node knows about the runs of the shared store.
type storeRuns struct {
	// comparedAt is when the last comparison has started, and goneBackAt when one has last found
	// that the store has gone back. Both are values of Broker.Nano.
	comparedAt, goneBackAt atomic.Int64

	// Only the goroutine of storeLease.run uses these.
	keptAt, outdatedSince time.Time
}

func (s *storeLease) compareRuns(ctx context.Context) (lease.RunsState, error) {
	began := s.n.b.Nano()
	state, err := lease.CompareRuns(ctx, s.n.SharedWriter().Store())
	if err != nil {
		return state, err
	}
	if state == lease.RunsGoneBack {
		s.runs.goneBackAt.Store(s.n.b.Nano())
	}
	s.runs.comparedAt.Store(began)
	return state, nil
}

// mayHaveGoneBack reports whether the store may lack writes of a session that has been without an
// owner since a time.
func (s *storeLease) mayHaveGoneBack(ctx context.Context, since int64) (bool, error) {
	if s == nil {
		return false, nil
	}
	recently := s.n.b.Nano() - int64(lease.Interval)
	teller, ok := s.n.SharedWriter().Store().(kv.VolatileTeller)
	if ok && teller.Volatile() && s.runs.comparedAt.Load() < recently {
		if _, err := s.compareRuns(ctx); err != nil {
			return false, err
		}
	}
	return s.runs.goneBackAt.Load() >= min(since, recently), nil
}

// keepRuns follows a renewal. The mirror writer brings the record up to date.
func (s *storeLease) keepRuns(ctx context.Context) {
	r := &s.runs
	if s.n.State().Store().MirrorWriter != s.n.Name() || time.Since(r.keptAt) < markInterval ||
		!s.mayRecordRuns() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lease.Interval)
	defer cancel()
	state, err := s.compareRuns(ctx)
	if err != nil {
		return
	}
	r.keptAt = time.Now()
	if state != lease.RunsGoneBack {
		r.outdatedSince = time.Time{}
	} else if r.outdatedSince.IsZero() {
		r.outdatedSince = r.keptAt
	}
	if state != lease.RunsRecorded && time.Since(r.outdatedSince) >= goneBackTime {
		s.recordRuns(ctx)
	}
}

// mayRecordRuns reports whether the sessions of an earlier cluster have been read.
func (s *storeLease) mayRecordRuns() bool {
	return s.n.IsUp() && s.n.State().Store().Restored
}

// recordRuns writes the record. If that fails, the next call of keepRuns repeats it.
func (s *storeLease) recordRuns(ctx context.Context) {
	store := s.n.SharedWriter().Store()
	_ = store.Commit(ctx, []kv.Op{lease.RunsOp(ctx, store)})
}

// leaveRuns brings the record up to date when a node stops whose data the store has. Otherwise a
// restart of all nodes could be taken for a loss.
func (s *storeLease) leaveRuns(ctx context.Context) {
	lostAt, wholeAt := s.n.Mirror().Losses()
	if s.mayRecordRuns() && s.n.Replicator().Serving() && !wholeAt.Before(lostAt) &&
		s.n.Mirror().CanWrite(kv.SpaceCluster) {
		s.recordRuns(ctx)
	}
}
