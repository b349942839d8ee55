package raftlog

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// renewals is how often a lease is renewed in its duration.
const renewals = 8

// renewTimeout returns the time limit for one renewal of a lease.
func renewTimeout(lease time.Duration) time.Duration { return lease / 4 }

// lease is the lease of this node. Its times are those of clock.Uptime.MaxElapsed, so it ends
// during a suspend, and when the wall clock jumps beyond its end.
type lease struct {
	uptime *clock.Uptime
	end    atomic.Int64 // 0 if there is no lease
	wake   chan struct{}

	mu sync.Mutex // held to change end
	// interrupted is set if the lease was renewed after its end, until run has seen that.
	interrupted bool
}

func newLease(up *clock.Uptime) *lease { return &lease{uptime: up, wake: make(chan struct{}, 1)} }

// held reports whether this node has a lease now. It returns false only if the lease has really
// ended, so that run reports its return.
func (l *lease) held() bool {
	for {
		end := l.end.Load()
		if end > 0 && int64(l.uptime.MaxElapsed()) < end {
			return true
		}
		if l.end.Load() == end { // otherwise it may have been renewed before the clock was read
			return false
		}
	}
}

// extend sets a later end. It never sets an earlier one.
func (l *lease) extend(until time.Duration) {
	end := int64(until)
	l.mu.Lock()
	defer l.mu.Unlock()
	old := l.end.Load()
	if end <= old {
		return
	}
	l.end.Store(end)
	// The clock is read after the change, since held may have seen the old end until then.
	l.interrupted = l.interrupted || int64(l.uptime.MaxElapsed()) >= old
	l.notify()
}

func (l *lease) drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.end.Store(0)
	l.notify()
}

// poll reports whether this node has a lease now, and whether it was without one since the last
// call.
func (l *lease) poll() (held, interrupted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	interrupted = l.interrupted
	l.interrupted = false
	return l.held(), interrupted
}

func (l *lease) notify() { syncx.Notify(l.wake) }

// run calls changed when the lease starts or ends, until ctx ends. If there is a lease then, it
// calls changed once more.
func (l *lease) run(ctx context.Context, changed func(serving bool)) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	logged := false
	for {
		now, interrupted := l.poll()
		now = now && ctx.Err() == nil
		if logged && interrupted { // for example after a pause of the whole process
			logged = false
			changed(false)
		}
		if now != logged {
			logged = now
			changed(now)
		}
		if ctx.Err() != nil {
			return
		}
		wait := time.Hour
		if now {
			wait = max(0, time.Duration(l.end.Load())-l.uptime.MaxElapsed())
		}
		timer.Reset(wait)
		select {
		case <-l.wake:
		case <-timer.C:
		case <-ctx.Done():
		}
	}
}

// Serving implements Replicator.Serving.
func (l *Log) Serving() bool { return l.lease.held() }

// renew renews the lease while this node is up.
func (l *Log) renew(ctx context.Context) {
	period := l.cfg.LeaseDuration / renewals
	t := time.NewTicker(period)
	defer t.Stop()
	late := lateness{lease: l.cfg.LeaseDuration, log: l.cfg.Logger.With("node", l.cfg.Self.Name)}
	for {
		if !l.leaving.Load() {
			late.check(time.Now(), l.Serving())
		}
		if !l.Serving() {
			l.lease.notify() // the timer of lease.run has stood still during a suspend
		}
		changed := l.leaderChanged()
		if inc := l.incarnation.Load(); inc != 0 && l.stores.Health.Fault() == nil {
			if err := l.renewOnce(ctx, inc); err != nil && ctx.Err() == nil {
				l.cfg.Logger.Debug("lease not renewed", "error", err)
			}
		}
		select {
		case <-t.C:
		case <-changed:
		case <-l.renewNow:
		case <-ctx.Done():
			return
		}
	}
}

func (l *Log) renewSoon() { syncx.Notify(l.renewNow) }

func (l *Log) renewOnce(ctx context.Context, incarnation uint64) error {
	// The first renewal starts while the node's NodeUp is being applied. The leader would refuse it
	// until that has ended, and the node would not serve clients before the next one.
	self, _, _, _ := l.fsm.member(l.cfg.Self.Name)
	if err := l.fsm.watch.wait(ctx, self.index); err != nil {
		return err
	}
	body := appendIncarnation(nil, l.cfg.Self.Name, incarnation)
	body = binary.AppendUvarint(body, l.fsm.watch.applied.Load())
	body = appendReading(body, l.clock.read())
	sent := l.uptime.Elapsed()
	leaseBegins := l.uptime.MaxElapsed()
	answer, err := l.toLeader(ctx, renewTimeout(l.cfg.LeaseDuration), opRenew, body)
	if err != nil {
		return err
	}
	read := codec.NewReader(answer)
	ttl := read.Uint()
	if read.Err() != nil {
		return errRequest
	}
	if r, err := readReading(read.Rest()); err == nil {
		l.clock.adjust(r, sent)
	}
	if l.leaving.Load() || l.incarnation.Load() != incarnation {
		return nil
	}
	l.lease.extend(leaseBegins + min(time.Duration(ttl), l.cfg.LeaseDuration))
	if l.leaving.Load() || l.incarnation.Load() != incarnation {
		l.lease.drop() // the node has gone down while the lease was renewed
	}
	return nil
}

func (l *Log) serveRenew(ctx context.Context, body []byte) ([]byte, error) {
	name, incarnation, rest, err := readIncarnation(body)
	if err != nil {
		return nil, err
	}
	read := codec.NewReader(rest)
	applied := read.Uint()
	if read.Err() != nil {
		return nil, errRequest
	}
	if r, err := readReading(read.Rest()); err == nil {
		l.adoptOlderTime(ctx, name, r)
	}
	r := l.term.Load()
	if r == nil {
		return nil, errNotLeader
	}
	ttl, err := r.grant(name, incarnation, applied)
	if err != nil {
		return nil, fmt.Errorf("no lease for incarnation %d of node %s: %w", incarnation, name, err)
	}
	return appendReading(binary.AppendUvarint(nil, uint64(ttl)), l.clock.read()), nil
}

func (l *Log) serveApplied(body []byte) ([]byte, error) {
	name, incarnation, _, err := readIncarnation(body)
	if err != nil {
		return nil, err
	}
	r := l.term.Load()
	if r == nil {
		return nil, errNotLeader
	}
	return binary.AppendUvarint(nil, r.appliedBy(name, incarnation)), nil
}
