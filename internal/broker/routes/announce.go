package routes

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/packets"
)

// Announcer counts the TopicFilters that this node has subscribers for, and announces them to the
// other nodes. Changes collect while an earlier announcement is in progress, and are then announced
// together, in order. So a thousand SUBSCRIBEs that arrive at the same time need one entry of the
// replicated log and one barrier.
type Announcer struct {
	member    *membership.Member
	rounds    *Rounds
	failovers FailoverProgress
	members   func(group string) fsm.Members
	isAbsent  func(filter string) bool // an absent client has it, and plain does not count that

	mu         sync.Mutex
	plain      map[string]int    // subscriptions by filter
	groups     map[string]int    // members by "$share/name/filter"
	queue      []string          // filters to be announced
	seq        uint64            // number of the last filter in queue; they are numbered in order
	propagated uint64            // all nodes know the changes up to this number
	changed    map[string]uint64 // number of a filter's last change, until it is propagated
	done       chan struct{}     // closed, and replaced, when propagated grows
	wake       chan struct{}
}

// maxAnnouncementBytes is the approximate number of bytes that are announced together. It is small
// enough for one command, and so that the first SUBSCRIBE does not wait for all later ones.
const maxAnnouncementBytes = 1 << 20

// maxAnnouncementFilters limits the time for which an announcement holds the lock, if its filters
// add no bytes.
const maxAnnouncementFilters = 1 << 15

// Count adds n to the subscriptions with a filter, after the caller has changed the index. n is 0
// for the subscription of an offline client.
func (a *Announcer) Count(filter string, n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now := a.add(filter, n); IsSharedFilter(filter) || now == 0 || now == n {
		a.enqueue(filter)
	}
}

// Move is Count for a subscription whose client returns or goes offline, so that its route stays.
func (a *Announcer) Move(filter string, n int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.add(filter, n) == n {
		a.ensure(filter)
	}
}

// add changes a count, and returns it. The caller holds a.mu.
func (a *Announcer) add(filter string, n int) int {
	m := a.counts(filter)
	now := max(0, m[filter]+n)
	if now == 0 {
		delete(m, filter)
	} else {
		m[filter] = now
	}
	return now
}

// ensure queues a route unless it exists and stays, and reports whether it has. The caller holds
// a.mu.
func (a *Announcer) ensure(filter string) bool {
	if a.changed[filter] <= a.propagated && a.member.State().HasRoute(a.member.Name(), filter) {
		return false
	}
	a.enqueue(filter)
	return true
}

func (a *Announcer) counts(filter string) map[string]int {
	if IsSharedFilter(filter) {
		return a.groups
	}
	return a.plain
}

// Refresh announces a shared group again, because a member has connected or disconnected.
func (a *Announcer) Refresh(group string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.enqueue(group)
}

// enqueue queues a route to be announced. The caller holds a.mu.
func (a *Announcer) enqueue(filter string) {
	if a.changed[filter] > a.seq-uint64(len(a.queue)) {
		return // it is already in the queue, and is announced with its state at that time
	}
	a.seq++
	a.queue = append(a.queue, filter)
	a.changed[filter] = a.seq
	syncx.Notify(a.wake)
}

// AnnounceAll announces all routes again, after the cluster has evicted this node.
func (a *Announcer) AnnounceAll() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for f := range a.plain {
		a.enqueue(f)
	}
	for f := range a.groups {
		a.enqueue(f)
	}
}

// AnnounceAgain announces the present state of these routes.
func (a *Announcer) AnnounceAgain(filters []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, f := range filters {
		a.enqueue(f)
	}
}

// AnnounceMissing announces those of the filters that have no route.
func (a *Announcer) AnnounceMissing(ctx context.Context, filters iter.Seq[string]) error {
	return a.inPortions(ctx, filters, a.ensure)
}

// RemoveUnused removes the routes of this node that have no subscription.
func (a *Announcer) RemoveUnused(ctx context.Context) error {
	return a.inPortions(ctx, a.member.State().Routes(a.member.Name()), func(filter string) bool {
		unused := a.counts(filter)[filter] == 0 && !a.isAbsent(filter)
		if unused {
			a.enqueue(filter)
		}
		return unused
	})
}

// portion is the number of a fleet's routes that a SUBSCRIBE may have to wait for.
const portion = 1024

// inPortions calls queue for each filter with a.mu held, and returns when all nodes know what that
// has queued.
func (a *Announcer) inPortions(ctx context.Context, filters iter.Seq[string],
	queue func(filter string) bool,
) error {
	queued := 0
	for filter := range filters {
		a.mu.Lock()
		if queue(filter) {
			queued++
		}
		a.mu.Unlock()
		if queued < portion && ctx.Err() == nil {
			continue
		}
		if err := cmp.Or(ctx.Err(), a.AwaitAllPropagated(ctx)); err != nil {
			return err
		}
		queued = 0
	}
	return a.AwaitAllPropagated(ctx)
}

// AwaitPropagation returns when all nodes know these subscriptions.
func (a *Announcer) AwaitPropagation(ctx context.Context, filters []string) error {
	var want uint64
	a.mu.Lock()
	for _, filter := range filters {
		want = max(want, a.changed[filter])
	}
	a.mu.Unlock()
	return a.await(ctx, want)
}

// IsPropagated reports whether all nodes know the last change of a route that was queued.
func (a *Announcer) IsPropagated(filter string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.changed[filter] <= a.propagated
}

// AwaitAllPropagated returns when all nodes know the present routes.
func (a *Announcer) AwaitAllPropagated(ctx context.Context) error {
	a.mu.Lock()
	want := a.seq
	a.mu.Unlock()
	return a.await(ctx, want)
}

// await returns when the changes up to seq are propagated. It fails when ctx ends, or if no change
// at all is propagated within SubscribeTimeout.
func (a *Announcer) await(ctx context.Context, seq uint64) error {
	stalled := time.NewTimer(SubscribeTimeout)
	defer stalled.Stop()
	for {
		a.mu.Lock()
		propagated, done := a.propagated >= seq, a.done
		a.mu.Unlock()
		if propagated {
			return nil
		}
		stalled.Reset(SubscribeTimeout)
		err := context.DeadlineExceeded
		select {
		case <-done:
			continue
		case <-ctx.Done():
			err = ctx.Err()
		case <-stalled.C:
		}
		return &errs.Error{
			ReasonCode: packets.ImplementationSpecificError,
			Reason:     "the cluster did not take the subscription in time; try again",
			Err:        errors.Join(errs.ErrNotReplicated, err),
		}
	}
}

// Run announces the queued routes until the node stops.
func (a *Announcer) Run() {
	for syncx.Await(a.member.Context(), a.wake) == nil {
		for {
			more, err := a.announceOnce()
			if err == nil && !more {
				break
			}
			if err == nil {
				continue
			}
			if !syncx.Sleep(a.member.Context(), announceRetryInterval) {
				return
			}
		}
	}
}

// announceRetryInterval is the pause after an announcement that failed, for example while this node
// is not part of the cluster.
const announceRetryInterval = 100 * time.Millisecond

// announceOnce announces the first part of the queue, and reports whether there is more.
func (a *Announcer) announceOnce() (more bool, err error) {
	a.mu.Lock()
	if len(a.queue) == 0 {
		a.mu.Unlock()
		return false, nil
	}
	cmd := fsm.RoutesCommandWithPeriods(a.failovers.RestoredIndex())
	n := 0
	for n < min(len(a.queue), maxAnnouncementFilters) && len(cmd) < maxAnnouncementBytes {
		cmd = a.appendRoute(cmd, a.queue[n])
		n++
	}
	if a.member.HasStoppedReceiving() {
		// The node gives up sessions from now on, but owns them until it has left. Their messages
		// reach its successors only through its routes.
		a.mu.Unlock()
		return true, errs.ErrClosed
	}
	filters := a.queue[:n:n]
	a.queue = a.queue[n:]
	upTo := a.seq - uint64(len(a.queue))
	a.mu.Unlock()

	result, err := a.member.Replicator().Propose(a.member.Context(), cmd)
	if err == nil {
		err = a.rounds.Await(a.member.Context())
	}
	if left, _ := result.([]string); len(left) > 0 {
		a.member.Spawn(func() {
			if a.failovers.Await(a.member.Context()) == nil {
				a.AnnounceAgain(left)
			}
		})
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		// A route that has changed meanwhile is then queued twice, which does no harm.
		a.queue = slices.Concat(filters, a.queue)
		return true, err
	}
	a.propagated = upTo
	for _, filter := range filters {
		if a.changed[filter] <= upTo {
			delete(a.changed, filter)
		}
	}
	if len(a.queue) == 0 {
		a.queue = nil
		a.changed = make(map[string]uint64) // it is empty, but has the memory of its largest size
	}
	close(a.done)
	a.done = make(chan struct{})
	return len(a.queue) > 0, nil
}

// appendRoute appends the present state of one route, unless the replicated state has that route
// already, as it has all routes of a node that restarts. Only an eviction can remove the route
// meanwhile, and AnnounceAll follows that. The caller holds a.mu.
func (a *Announcer) appendRoute(cmd []byte, filter string) []byte {
	var members fsm.Members
	switch {
	case IsSharedFilter(filter):
		members = a.members(filter)
	case a.plain[filter] == 0 && !a.isAbsent(filter):
	case a.member.State().HasRoute(a.member.Name(), filter):
		return cmd
	default:
		members.All = 1
	}
	return fsm.AppendRoute(cmd, filter, members)
}

// IsSharedFilter reports whether a TopicFilter is that of a shared subscription.
func IsSharedFilter(filter string) bool { return strings.HasPrefix(filter, "$share/") }

// FailoverProgress tells how far this node has come with the sessions of failed nodes.
type FailoverProgress interface {
	// RestoredIndex returns the last membership index up to which this node has restored all
	// sessions.
	RestoredIndex() uint64
	// Await returns when the sessions of all failovers so far are ready.
	Await(ctx context.Context) error
}

// NewAnnouncer returns the Announcer of a node without subscriptions. members counts the members of
// a shared group on this node, and isAbsent finds the filters of offline clients.
func NewAnnouncer(n *membership.Member, rounds *Rounds, failovers FailoverProgress,
	members func(group string) fsm.Members, isAbsent func(filter string) bool,
) *Announcer {
	return &Announcer{
		member: n, rounds: rounds, failovers: failovers, members: members, isAbsent: isAbsent,
		plain: make(map[string]int), groups: make(map[string]int), changed: make(map[string]uint64),
		done: make(chan struct{}), wake: make(chan struct{}, 1),
	}
}

// SubscribeTimeout is how long a SUBSCRIBE waits for the store, or for a cluster that makes no
// progress with any subscription. While the cluster makes progress, a SUBSCRIBE waits for its
// turn without a limit.
const SubscribeTimeout = 15 * time.Second
