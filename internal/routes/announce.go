package routes

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Announcer are the TopicFilters that this node has subscribers for, and how many of them the
// other nodes know. Changes gather while an earlier announcement is in progress, and are then
// announced together, in order. So a thousand SUBSCRIBEs that arrive at the same time need one
// entry of the replicated log and one barrier.
type Announcer struct {
	n         *membership.Member
	rounds    *Rounds
	failovers FailoverProgress
	members   func(group string) fsm.Members

	mu         sync.Mutex
	plain      map[string]int    // subscriptions by filter
	groups     map[string]int    // members by "$share/name/filter"
	queue      []string          // filters to be announced
	seq        uint64            // number of the last filter in queue; they are numbered in order
	propagated uint64            // all nodes know the changes up to this number
	changed    map[string]uint64 // number of the last change of a filter that is not settled
	done       chan struct{}     // closed, and replaced, when settled grows
	wake       chan struct{}
}

// MaxAnnouncementBytes is the approximate number of bytes that are announced together. It is small
// enough for one command, and so that the first SUBSCRIBE does not wait for all later ones.
const MaxAnnouncementBytes = 1 << 20

// Add counts a subscription that the caller has added to the index. remove does the reverse.
func (l *Announcer) Add(filter string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.counts(filter)
	m[filter]++
	if IsSharedFilter(filter) || m[filter] == 1 {
		l.enqueue(filter)
	}
}

func (l *Announcer) Remove(filter string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.counts(filter)
	if m[filter]--; m[filter] <= 0 {
		delete(m, filter)
	}
	if IsSharedFilter(filter) || m[filter] == 0 {
		l.enqueue(filter)
	}
}

func (l *Announcer) counts(filter string) map[string]int {
	if IsSharedFilter(filter) {
		return l.groups
	}
	return l.plain
}

// Refresh announces a shared group again, because a member has connected or disconnected.
func (l *Announcer) Refresh(group string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.enqueue(group)
}

// enqueue queues a route to be announced. The caller holds l.mu.
func (l *Announcer) enqueue(filter string) {
	if l.changed[filter] > l.seq-uint64(len(l.queue)) {
		return // it is already in the queue, and is announced with its state at that time
	}
	l.seq++
	l.queue = append(l.queue, filter)
	l.changed[filter] = l.seq
	syncx.Notify(l.wake)
}

// AnnounceAll announces all routes again, after the cluster has removed this node.
func (l *Announcer) AnnounceAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for f := range l.plain {
		l.enqueue(f)
	}
	for f := range l.groups {
		l.enqueue(f)
	}
}

// AnnounceAgain announces the present state of these routes.
func (l *Announcer) AnnounceAgain(filters []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range filters {
		l.enqueue(f)
	}
}

// AwaitPropagation returns when all nodes know these subscriptions.
func (l *Announcer) AwaitPropagation(ctx context.Context, filters []string) error {
	var want uint64
	l.mu.Lock()
	for _, filter := range filters {
		want = max(want, l.changed[filter])
	}
	l.mu.Unlock()
	return l.await(ctx, want)
}

// AwaitAllPropagated returns when all nodes know the present routes.
func (l *Announcer) AwaitAllPropagated(ctx context.Context) error {
	l.mu.Lock()
	want := l.seq
	l.mu.Unlock()
	return l.await(ctx, want)
}

// await returns when the changes up to seq are settled. It fails when ctx ends, or if no change
// at all is settled within SubscribeTimeout.
func (l *Announcer) await(ctx context.Context, seq uint64) error {
	stalled := time.NewTimer(SubscribeTimeout)
	defer stalled.Stop()
	for {
		l.mu.Lock()
		settled, done := l.propagated >= seq, l.done
		l.mu.Unlock()
		if settled {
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
func (l *Announcer) Run() {
	for {
		select {
		case <-l.wake:
		case <-l.n.Context().Done():
			return
		}
		for {
			more, err := l.announceOnce()
			if err == nil && !more {
				break
			}
			if err == nil {
				continue
			}
			if !syncx.Sleep(l.n.Context(), announceRetryInterval) {
				return
			}
		}
	}
}

// announceRetryInterval is the pause after an announcement that failed, for example while this node
// is not part of the cluster.
const announceRetryInterval = 100 * time.Millisecond

// announceOnce announces the first part of the queue, and reports whether there is more.
func (l *Announcer) announceOnce() (more bool, err error) {
	l.mu.Lock()
	if len(l.queue) == 0 {
		l.mu.Unlock()
		return false, nil
	}
	cmd, n := fsm.RoutesCommand(l.failovers.RestoredIndex()), 0
	for n < len(l.queue) && len(cmd) < MaxAnnouncementBytes {
		cmd = l.appendRoute(cmd, l.queue[n])
		n++
	}
	filters := l.queue[:n:n]
	l.queue = l.queue[n:]
	upTo := l.seq - uint64(len(l.queue))
	l.mu.Unlock()

	result, err := l.n.Replicator().Propose(l.n.Context(), cmd)
	if err == nil {
		err = l.rounds.Await(l.n.Context())
	}
	if left, _ := result.([]string); len(left) > 0 {
		l.n.Spawn(func() {
			if l.failovers.Await(l.n.Context()) == nil {
				l.AnnounceAgain(left)
			}
		})
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		// a route that has changed meanwhile is then queued twice, which does no harm
		l.queue = slices.Concat(filters, l.queue)
		return true, err
	}
	l.propagated = upTo
	for _, filter := range filters {
		if l.changed[filter] <= upTo {
			delete(l.changed, filter)
		}
	}
	if len(l.queue) == 0 {
		l.queue = nil
	}
	close(l.done)
	l.done = make(chan struct{})
	return len(l.queue) > 0, nil
}

// appendRoute appends the present state of one route. The caller holds l.mu.
func (l *Announcer) appendRoute(cmd []byte, filter string) []byte {
	members := fsm.Members{All: min(l.plain[filter], 1)}
	if IsSharedFilter(filter) {
		members = l.members(filter)
	}
	return fsm.AppendRoute(cmd, filter, members)
}

// IsSharedFilter reports whether a TopicFilter is that of a shared subscription.
func IsSharedFilter(filter string) bool { return strings.HasPrefix(filter, "$share/") }

// FailoverProgress tells how far this node has come with the sessions of lost nodes.
type FailoverProgress interface {
	// RestoredIndex returns the last step up to which this node has created all sessions that it inherited.
	RestoredIndex() uint64
	// Await returns when all sessions that this node has inherited so far are ready.
	Await(ctx context.Context) error
}

// NewAnnouncer returns the routes of a node without subscriptions. members counts the members of
// a shared group on this node.
func NewAnnouncer(n *membership.Member, rounds *Rounds, restores FailoverProgress,
	members func(group string) fsm.Members,
) *Announcer {
	return &Announcer{
		n: n, rounds: rounds, failovers: restores, members: members,
		plain: make(map[string]int), groups: make(map[string]int), changed: make(map[string]uint64),
		done: make(chan struct{}), wake: make(chan struct{}, 1),
	}
}

// SubscribeTimeout is how long a SUBSCRIBE waits for the store, or for a cluster that makes no
// progress with any subscription. While the cluster makes progress, a SUBSCRIBE waits for its
// turn without a limit.
const SubscribeTimeout = 15 * time.Second
