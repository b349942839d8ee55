package inproc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
)

// In a cluster, programs on several nodes may have a Subscription with the same Name. Only one of
// them has the session at a time, and the others wait. A node may take the session if it is the
// session's owner, which happens after the failure of another node, or if no program on the owner
// has such a Subscription any more. If several nodes try at once, the replicated log decides,
// because each claim has the condition that there was no other claim since (fsm.Claim.Follows).
// A drained node is about to stop, so it takes only a session that the other nodes leave free.

const (
	// electionInterval is the time between two checks.
	electionInterval = 250 * time.Millisecond
	// electionTimeout is how long the others wait while the Subscription on the session's owner is
	// not connected, since the application there may be restarting.
	electionTimeout = 10 * time.Second
	// drainedChecks is in how many checks in a row a drained node must find a session free before
	// it takes it. They take longer than another node pauses between two attempts.
	drainedChecks = int(resubscribePause/electionInterval) + 3
)

// Answers to CallNamedState.
const (
	stateUnwanted  byte = iota // the node has no Subscription with that Name, or is drained
	stateWanted                // it has one, which has not subscribed yet
	stateConnected             // it has one, which has subscribed
	stateUnknown               // the node did not answer
)

// awaitElection returns when this node may connect to the session id, with the epoch of the last
// claim that it knew then. Meanwhile it releases hold, if the session gets its messages without
// this node: it has the filters already, or another node has subscribed with those of its version.
func awaitElection(ctx context.Context, b *engine.Broker, id string, hasFilters func() bool,
	hold *Hold,
) (follows uint64, err error) {
	if b.Cluster() == nil {
		if hold != nil && hasFilters() {
			hold.Release()
		}
		return 0, nil
	}
	free := time.Now() // since when the session is not connected anywhere
	foundFree := 0     // in how many checks in a row this node could have taken it
	timer := time.NewTimer(electionInterval)
	defer timer.Stop()
	for {
		if err := b.Cluster().AwaitServing(ctx); err != nil {
			return 0, err
		}
		if hold != nil && hasFilters() {
			hold.Release()
		}
		node, epoch := locateSession(b.Cluster().Member, id)
		state := stateUnwanted
		if node != "" && node != b.Cluster().Name() {
			state = askState(ctx, b.Cluster().Member, node, id)
		}
		if state != stateUnwanted {
			foundFree = 0
		}
		switch state {
		case stateUnwanted:
			foundFree++
			if !b.IsDrained() || foundFree >= drainedChecks {
				return epoch, nil
			}
		case stateConnected:
			hold.Release()
			free = time.Now()
		case stateUnknown:
			free = time.Now()
		}
		if time.Since(free) >= electionTimeout {
			return epoch, nil
		}
		timer.Reset(electionInterval)
		select {
		case <-timer.C:
		case <-ctx.Done():
			return 0, ctx.Err()
		case <-b.Stopping():
			return 0, errs.ErrClosed
		}
	}
}

// hasLocalFilters reports whether the session of a single broker has all filters. The broker then
// serves clients even if its store fails, so that the consumer cannot subscribe again.
func hasLocalFilters(b *engine.Broker, id string, filters []string) bool {
	missing := make(map[string]bool)
	for _, f := range filters {
		missing[f] = true
	}
	if s := b.Sessions().Peek(id); s != nil {
		for _, sub := range s.Subscriptions(func(string, string) bool { return true }) {
			delete(missing, sub.TopicFilter)
		}
	}
	return len(missing) == 0
}

// hasRoutedFilters reports whether a session has all filters, and this node knows their routes.
func hasRoutedFilters(state *fsm.State, id string, filters []string) bool {
	var owner string
	if p := state.Placement(id); p != nil {
		owner = p.Owner
	}
	stored := state.AppendFilters(nil, id)
	for _, f := range filters {
		if _, isStored := slices.BinarySearch(stored, f); !isStored || !state.HasRoute(owner, f) {
			return false
		}
	}
	return true
}

// locateSession returns the node to which the session's client is connected, or otherwise the
// session's owner, and the epoch of the last claim. node is "" if there is no session.
func locateSession(m *membership.Member, id string) (node string, epoch uint64) {
	o := m.State().Placement(id)
	switch {
	case o == nil:
		return "", 0
	case o.Node != "":
		return o.Node, o.Epoch
	}
	return o.Owner, o.Epoch
}

// askState asks a node for its state of a session.
func askState(ctx context.Context, m *membership.Member, node, id string) byte {
	ctx, cancel := context.WithTimeout(ctx, membership.LeaseWait)
	defer cancel()
	answer, err := m.Replicator().Call(ctx, node,
		codec.AppendString(membership.NewRequest(membership.CallNamedState), id))
	if err != nil {
		return stateUnknown
	}
	r, err := record.Open(answer)
	if err != nil {
		return stateUnknown
	}
	state := r.Byte()
	if r.Err() != nil {
		return stateUnknown
	}
	return state
}

// IsWantedElsewhere implements engine.LocalClient. A node that does not answer could not take the
// session either.
func (s *Subscription) IsWantedElsewhere(ctx context.Context) bool {
	m := s.b.Cluster().Member
	return slices.ContainsFunc(m.OtherMembers(), func(node string) bool {
		return askState(ctx, m, node, s.id) == stateWanted
	})
}

// ServeState answers CallNamedState.
func ServeState(b *engine.Broker, id string) []byte {
	state := b.ReservedIDs().State(id)
	if state == stateWanted && b.IsDrained() {
		state = stateUnwanted
	}
	return membership.NewAnswer(state)
}

// HasFilters reports whether a session has these filters, and gets their messages that are
// published on this node.
func HasFilters(b *engine.Broker, id string, filters []string) bool {
	if cl := b.Cluster(); cl != nil {
		return hasRoutedFilters(cl.State(), id, filters)
	}
	return hasLocalFilters(b, id, filters)
}

// CountFilters returns the number of the subscriptions of a session.
func CountFilters(b *engine.Broker, id string) int {
	if cl := b.Cluster(); cl != nil {
		return len(cl.State().AppendFilters(nil, id))
	}
	if s := b.Sessions().Peek(id); s != nil {
		return len(s.Subscriptions(func(string, string) bool { return true }))
	}
	return 0
}

// resubscribePause is the time between two attempts of WhileSubscribed.
const resubscribePause = time.Second

// WhileSubscribed calls fn whenever this node has a durable subscription. The context of fn ends
// with the subscription. It returns nil when ctx has ended, or an error that does not come from the
// state of the cluster.
func WhileSubscribed(ctx context.Context, b *engine.Broker, filters []string, o Options,
	fn func(context.Context, *Subscription) error,
) error {
	for ctx.Err() == nil {
		sub, err := Subscribe(ctx, b, engine.ReservedPrefix+o.Name, filters, o)
		if err == nil {
			err = sub.during(ctx, fn)
		} else if IsPassing(err) {
			err = nil
		}
		if err != nil {
			return err
		}
		syncx.Sleep(ctx, resubscribePause)
	}
	return nil
}

// IsPassing reports whether an error of a subscription comes from a change in the cluster.
func IsPassing(err error) bool {
	return errors.Is(err, errs.ErrClosed) || errors.Is(err, errs.ErrNotServing) ||
		errors.Is(err, errs.ErrTakenOver)
}

// during calls fn with a context that ends with the subscription, which it then closes. It returns
// the error of fn, unless the subscription has ended.
func (s *Subscription) during(ctx context.Context, fn func(context.Context, *Subscription) error,
) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer s.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		<-s.Ended()
		cancel()
	})
	err := fn(ctx, s)
	if s.HasEnded() {
		return nil
	}
	return err
}
