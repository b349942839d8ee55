package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// singleName is the name in the Record of a broker without a cluster.
const singleName = "(single broker)"

// ErrTaken means that a single broker has lost its store permanently.
var ErrTaken = errors.New("shoal: this broker has stopped, because another broker or cluster has " +
	"taken the store; run only one of them, or give each its own prefix")

// Single is the lease of a broker without a cluster. Each run of that broker counts as a new
// cluster of one node. Only its renewals are numbered, so it also takes each new run of the store's
// server for a loss.
type Single struct {
	store  kv.FencedStorage
	log    *slog.Logger
	gate   Gate
	wake   chan struct{}
	checks chan chan struct{} // see Check
	lost   chan struct{}      // see Lost
	ended  chan struct{}      // closed when Run has returned
	// doubtedAt is when the store has last been found to be in need of the data, and wholeAt when
	// the last complete rewrite started.
	doubtedAt, wholeAt atomic.Pointer[time.Time]

	// Only Acquire, Run and Release use the rest, one after another.
	lease   *Lease
	uptime  *clock.Uptime
	cluster Cluster
	runs    []string
}

// NewSingle returns the lease for a store. It does no I/O.
func NewSingle(store kv.FencedStorage, log *slog.Logger) *Single {
	s := &Single{
		store: store, log: log, uptime: clock.NewUptime(nil), ended: make(chan struct{}),
		wake: make(chan struct{}, 1), checks: make(chan chan struct{}),
		lost: make(chan struct{}, 1),
	}
	s.doubtedAt.Store(new(time.Time))
	s.wholeAt.Store(new(time.Time))
	s.gate.Losses = func() (lostAt, wholeAt time.Time) { return time.Time{}, *s.wholeAt.Load() }
	s.gate.MayOpen = func() bool { return true }
	s.gate.Renew = func() { syncx.Notify(s.wake) }
	s.lease = New(Config{Store: store}, &s.gate)
	return s
}

// Acquire waits until no other broker or cluster uses the store, and takes the lease.
func (s *Single) Acquire(ctx context.Context) error {
	var waits error
	for {
		err := s.lease.Update(ctx, Record{Name: singleName}, false)
		if err == nil {
			s.cluster, _, err = s.lease.Acquire(ctx, 0)
		}
		if err == nil {
			s.hasNewRun(ctx)
			return s.renew(ctx)
		}
		switch _, isNamed := errors.AsType[*NameError](err); {
		case isNamed:
			return errors.New(setting.Sprintf(s.log, "%v; start a node of that cluster, or "+
				"give this broker its own {WithPrefix}", err))
		case errors.Is(err, ErrHeld), errors.Is(err, ErrWatching):
			if waits == nil {
				waits = errors.New(setting.Sprintf(s.log, "another broker or cluster is using "+
					"the store, or was killed less than %s ago; stop it, or give each its own "+
					"{WithPrefix}", Duration))
				s.log.Warn("this broker waits for its store", "reason", waits)
			}
		default:
			return errors.Join(waits, err) // ctx may have ended during a call
		}
		// The random part keeps brokers apart whose claims have met.
		if !syncx.Sleep(ctx, Interval/8+rand.N(Interval/8)) {
			return errors.Join(waits, ctx.Err())
		}
	}
}

// Run renews the lease until ctx ends, or until it returns ErrTaken.
func (s *Single) Run(ctx context.Context) error {
	defer close(s.ended)
	defer s.gate.Stop()
	for {
		checked := make(chan struct{})
		select {
		case <-time.After(Interval):
		case <-s.wake:
		case checked = <-s.checks:
		case <-ctx.Done():
			return nil
		}
		err := s.renew(ctx)
		s.gate.Attempted(err)
		close(checked)
		if errors.Is(err, ErrTaken) {
			return err
		}
	}
}

// renew renews the lease, and acts on what it finds in the store.
func (s *Single) renew(ctx context.Context) error {
	end := s.uptime.After(Duration)
	err := s.lease.Update(ctx, Record{Name: singleName, Cluster: s.cluster}, true)
	if s.LostAt().After(*s.doubtedAt.Load()) || err == nil && s.hasNewRun(ctx) {
		s.doubt()
	}
	if _, isNamed := errors.AsType[*NameError](err); isNamed {
		s.gate.Close()
		return ErrTaken
	}
	if err != nil {
		return err
	}
	switch s.lease.Standing() {
	case Waits:
		return nil
	case Displaced:
		return s.meetHolder(ctx)
	case Outgrown:
		return s.takeBack(ctx)
	case Holds:
	}
	s.lease.Confirm()
	s.gate.Open(end)
	_ = s.lease.Maintain(ctx, []string{singleName}) // it is repeated after the next renewal
	return nil
}

// meetHolder applies the rule of the package when the store belongs to somebody else.
func (s *Single) meetHolder(ctx context.Context) error {
	s.gate.Close()
	holder, _ := s.lease.Holder()
	switch s.lease.Verdict(s.gate.Objects(&holder)) {
	case Succeed, GiveWay:
		return ErrTaken
	case TakeBack:
		s.gate.noteLosses(true)
		s.doubt()
		return s.takeBack(ctx)
	case Watch:
	}
	return ErrHeld
}

func (s *Single) takeBack(ctx context.Context) error {
	s.cluster.Generation = s.lease.GenerationNeeded()
	if err := s.lease.TakeBack(ctx, s.cluster); err != nil {
		return fmt.Errorf("taking the store back: %w", err)
	}
	syncx.Notify(s.wake)
	return nil
}

// hasNewRun reports whether a server of the store has restarted, or has been replaced.
func (s *Single) hasNewRun(ctx context.Context) (isNew bool) {
	for _, run := range presentRuns(ctx, s.store) {
		if !slices.Contains(s.runs, run) {
			s.runs = append(s.runs, run)
			isNew = true
		}
	}
	return isNew
}

func (s *Single) doubt() {
	s.doubtedAt.Store(new(time.Now()))
	syncx.Notify(s.lost)
}

// Lost gets a value whenever the store may have lost data. The broker then calls Rewrite.
func (s *Single) Lost() <-chan struct{} { return s.lost }

// LostAt returns when the store was last found to lack a confirmed write, or the zero time.
func (s *Single) LostAt() time.Time {
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	return s.gate.lostAt
}

// Rewrite calls write if the store may lack data. write returns nil when the store has all of it.
func (s *Single) Rewrite(write func() error) error {
	doubtedAt := s.doubtedAt.Load()
	if !s.wholeAt.Load().Before(*doubtedAt) {
		return nil
	}
	if err := write(); err != nil {
		return err
	}
	s.wholeAt.Store(doubtedAt)
	return nil
}

// Check returns when Run has looked at the store once more, or has ended.
func (s *Single) Check(ctx context.Context) {
	checked := make(chan struct{})
	select {
	case s.checks <- checked:
	case <-s.ended:
		return
	case <-ctx.Done():
		return
	}
	select {
	case <-checked:
	case <-ctx.Done():
	}
}

// Commit commits ops while the broker holds the lease.
func (s *Single) Commit(ctx context.Context, ops []kv.Op) error {
	if _, err := s.gate.await(ctx); err != nil {
		return err
	}
	if err := s.store.Commit(ctx, ops); err != nil {
		s.gate.Renew() // the server may have restarted
		return err
	}
	// If the lease has ended meanwhile, a successor may have started without this commit.
	_, err := s.gate.await(ctx)
	return err
}

// Release lets the next broker start at once. If that fails, the lease ends by itself.
func (s *Single) Release(ctx context.Context) {
	s.gate.Close()
	if err := s.lease.Release(ctx); err != nil {
		s.log.Info("the lease of the store was not released, and ends by itself", "after", Duration,
			"error", err)
	}
}
