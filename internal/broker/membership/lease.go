package membership

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// Serving reports whether this node may accept and acknowledge messages: it has a lease, and the
// cluster knows its subscriptions.
func (m *Member) Serving() bool {
	return m.up.Load() && m.announced.Load() && m.replicator.Serving() && m.hasStoreLease()
}

// RoutesAnnounced records that the cluster knows all subscriptions of this node. The caller calls
// Notify afterwards.
func (m *Member) RoutesAnnounced() { m.announced.Store(true) }

// LeaseEpoch returns a number that changes whenever this node stops serving clients.
func (m *Member) LeaseEpoch() uint64 { return m.epoch.Load() }

// IsServingSince reports whether this node has received its lease and its state since LeaseEpoch
// returned epoch.
func (m *Member) IsServingSince(epoch uint64) bool {
	return m.Serving() && m.epoch.Load() == epoch
}

// LeaseChanged records that the lease of this node has started or ended.
func (m *Member) LeaseChanged(held bool) {
	if held {
		m.leasedAt.Store(time.Now().UnixNano())
	} else {
		m.leasedAt.Store(math.MaxInt64)
		m.epoch.Add(1)
	}
	m.watchLease(held)
	m.Notify()
}

// watchLease is called when this node loses or gets its lease. If it gets no new lease for
// LeaseWait, it disconnects its clients, because no messages reach them here.
func (m *Member) watchLease(serving bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.leaseTimer != nil {
		m.leaseTimer.Stop()
		m.leaseTimer = nil
	}
	if serving || m.context.Err() != nil {
		return
	}
	m.leaseTimer = time.AfterFunc(LeaseWait, func() {
		if !m.replicator.Serving() && m.context.Err() == nil {
			m.leaseExpired()
		}
	})
}

// AwaitServing waits until Serving returns true. On a witness it fails at once.
func (m *Member) AwaitServing(ctx context.Context) error {
	if m.witness {
		return ErrWitness
	}
	return m.awaitReady(ctx)
}

// awaitReady waits until IsReady returns true.
func (m *Member) awaitReady(ctx context.Context) error {
	for {
		changed := m.Changed()
		if m.IsReady() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			e := m.Redirect(m.ReasonForClients())
			return &errs.Error{
				ReasonCode: e.ReasonCode, Reason: e.Reason,
				Err: errors.Join(errs.ErrNotServing, ctx.Err()),
			}
		case <-m.context.Done():
			return &errs.Error{ReasonCode: packets.ServerShuttingDown, Err: errs.ErrClosed}
		}
	}
}

// AwaitCurrent is AwaitReady for a call of the application. It fails after LeaseWait, because the
// application, unlike a client, cannot be sent to another node.
func (m *Member) AwaitCurrent(ctx context.Context) error {
	if m.IsReady() {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, LeaseWait)
	defer cancel()
	if err := m.awaitReady(limited); !errors.Is(err, errs.ErrNotServing) {
		return err
	}
	refusal := &errs.Error{
		ReasonCode: packets.ServerUnavailable, Reason: m.WhyNotServing(), Err: errs.ErrNotServing,
	}
	if ctx.Err() != nil {
		refusal.Err = errors.Join(errs.ErrNotServing, ctx.Err())
	}
	return refusal
}

// AwaitServingToPublish is AwaitCurrent for a message or a change, which a witness refuses. Its
// reason may reach a client, so it names no nodes.
func (m *Member) AwaitServingToPublish(ctx context.Context) error {
	if m.witness {
		return ErrWitness
	}
	err := m.AwaitCurrent(ctx)
	if e, ok := errs.As[*errs.Error](err); ok && errors.Is(err, errs.ErrNotServing) {
		e.Reason = ReasonNotServing
	}
	return err
}

// watchInterval is how often ContextWhile looks for what no Notify reports, such as a suspend.
const watchInterval = 50 * time.Millisecond

// ContextWhile returns a context that ends as soon as holds returns false. holds must depend on the
// leases and the members only. A goroutine watches it until the context ends.
func (m *Member) ContextWhile(ctx context.Context, holds func() bool,
) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	changed := m.Changed()
	if !holds() {
		cancel()
		return ctx, cancel
	}
	go func() {
		defer cancel()
		ticker := time.NewTicker(watchInterval)
		defer ticker.Stop()
		for ctx.Err() == nil && holds() {
			select {
			case <-changed:
				changed = m.Changed()
			case <-ticker.C:
			case <-ctx.Done():
			}
		}
	}()
	return ctx, cancel
}

// LeaseWait is how long a message waits while this node has no lease, before it is refused.
const LeaseWait = 5 * time.Second

// ReasonNotServing is the Reason String for a message that is refused for lack of a lease.
const ReasonNotServing = "this node is separated from its cluster; publish again later, or to " +
	"another node"

// Changed returns a channel that the next Notify closes.
func (m *Member) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Notify wakes those who wait for a change of the lease or of the members.
func (m *Member) Notify() {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.changed)
	m.changed = make(chan struct{})
}

// When the lease of this node has ended, the cluster may evict the node, and accept its clients on
// other nodes. A node that has not applied the eviction yet still sends messages here. The old
// connections must not get them (guarantee 3). So a message from another node is routed only if
// this node has received its lease at some time after the message arrived. Such a message was
// published before any client was accepted elsewhere, however long its delivery takes.

// AwaitLease returns nil as soon as this node has a lease. It returns an error if the node leaves,
// or if the cluster has evicted it since a membership index.
//
// AwaitServing would wait too long: a node that joins accepts messages for the sessions that it
// restores before it serves clients.
func (m *Member) AwaitLease(ctx context.Context, index uint64) error {
	for !m.replicator.Serving() {
		changed := m.Changed()
		if m.WasEvictedSince(index) {
			return ErrSentBeforeEviction
		}
		if m.replicator.Serving() { // it may have begun before changed was read
			break
		}
		select {
		case <-changed:
		case <-m.end:
			return errs.ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// MoveTimeout is how long a session stays that expires while it is being moved.
const MoveTimeout = 30 * time.Second

// MoveMayCommit reports whether the replicated log may still get a move that started at a given
// time. A move has failed when this node has received its lease for MoveTimeout since. Without a
// leader, the proposal of the other node waits for any length of time.
func (m *Member) MoveMayCommit(began time.Time) bool {
	return time.Since(began) < MoveTimeout || !m.replicator.Serving() ||
		time.Since(time.Unix(0, m.leasedAt.Load())) < MoveTimeout
}
