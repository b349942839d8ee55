package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/topics"
)

// A failover does not wait for the sessions of absent clients, if there are many. The successor
// restores them in the background. A session that is needed earlier is restored at once, by the
// goroutine that needs it: before its client is served, and before a matching message is routed. So
// nobody can tell whether a session has been restored yet, and nobody waits for the others.
//
// Meanwhile the routes of the failed node lead to its successors; see fsm/failover_absent.go.

// The background restores some sessions, and then waits until their routes are announced, so that a
// SUBSCRIBE stands behind few announcements. It begins with the least number, since the clients of
// the failed node reconnect just then, and doubles that up to the most.
const leastTogether, mostTogether = 16, 512

// absentSessions has the sessions of absent clients that this node has got in one failover.
type absentSessions struct {
	n      *clusterNode
	index  uint64 // the membership index of the failover
	term   uint64 // see Member.Term
	failed string
	list   []absentSession

	// byID and byFilter are complete when indexed is closed, and do not change afterwards.
	indexed  chan struct{}
	byID     map[string]*absentSession
	byFilter topics.Index[*absentSession]

	mu sync.Mutex
	// collecting has the sessions that were restored while the failover was in progress. They are
	// finished together with its other sessions, and isOver is set then.
	collecting []*engine.Session
	isOver     bool
	discarded  bool           // no more sessions are restored
	restoring  sync.WaitGroup // counts the sessions that are being restored
}

// absentSession is one of the absentSessions.
type absentSession struct {
	clientID string
	restored sync.Once
}

// newAbsentSessions returns the sessions of a failover. The broker's own sessions are restored
// already, because they refuse publishers when they are full.
func (n *clusterNode) newAbsentSessions(f *failover) *absentSessions {
	a := &absentSessions{
		n: n, index: f.index, term: f.term, failed: f.failed, indexed: make(chan struct{}),
		list: make([]absentSession, len(f.absent)),
	}
	for i, id := range f.absent {
		a.list[i].clientID = id
		if engine.IsOwnSession(id) {
			a.restore(&a.list[i])
		}
	}
	return a
}

// buildIndex makes the sessions known by their ClientIDs and their filters.
func (a *absentSessions) buildIndex() {
	defer close(a.indexed)
	a.byID = make(map[string]*absentSession, len(a.list))
	var filters []string
	for i := range a.list {
		s := &a.list[i]
		a.byID[s.clientID] = s
		filters = a.n.State().AppendFilters(filters[:0], s.clientID)
		for _, filter := range filters {
			a.byFilter.AddOwned(filter, s)
		}
	}
}

func (a *absentSessions) isIndexed() bool {
	select {
	case <-a.indexed:
		return true
	default:
		return false
	}
}

// restore returns when a session is in the engine, or never will be.
func (a *absentSessions) restore(s *absentSession) {
	s.restored.Do(func() {
		a.mu.Lock()
		if a.discarded {
			a.mu.Unlock()
			return
		}
		a.restoring.Add(1)
		a.mu.Unlock()
		defer a.restoring.Done()
		a.create(s.clientID)
	})
}

func (a *absentSessions) create(clientID string) {
	n := a.n
	in := n.State().Stored(n.Name(), clientID)
	if in == nil || in.Placement.FailoverIndex != a.index {
		return // this node has been evicted
	}
	if found, _ := n.placement.load(n.Context(), in); !found {
		return // see logPlacement.loadFailover
	}
	s := n.RestoreSession(in)
	s.SetTerm(a.term)
	a.mu.Lock()
	isOver := a.isOver
	if !isOver {
		a.collecting = append(a.collecting, s)
	}
	a.mu.Unlock()
	if isOver {
		s.FinishRestore()
	}
}

// endFailover returns the sessions that have been restored so far, which the caller finishes.
func (a *absentSessions) endFailover() []*engine.Session {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.isOver = true
	list := a.collecting
	a.collecting = nil
	return list
}

// discard returns when no further session will be restored.
func (a *absentSessions) discard() {
	a.mu.Lock()
	a.discarded = true
	a.mu.Unlock()
	a.restoring.Wait()
}

// restoreAll restores the remaining sessions.
func (a *absentSessions) restoreAll(ctx context.Context) {
	<-a.indexed
	ordered := inClientOrder(a.list, func(s *absentSession) string { return s.clientID })
	for rest, n := ordered, leastTogether; len(rest) > 0; n = min(2*n, mostTogether) {
		if ctx.Err() != nil || a.n.Term() != a.term {
			return
		}
		some := rest[:min(n, len(rest))]
		rest = rest[len(some):]
		for _, s := range some {
			a.restore(s)
		}
		_ = a.n.Routes().AwaitAllPropagated(ctx) // it only sets the pace
	}
	a.n.Log().Info("sessions of absent clients adopted", "node", a.failed, "sessions", len(a.list))
}

// absentFailovers has the absentSessions of this node that are not all restored yet.
type absentFailovers struct {
	n *clusterNode
	// list has the oldest first. It is nil if there are none, and is replaced with mu held.
	list atomic.Pointer[[]*absentSessions]
	wake chan struct{}

	mu      sync.Mutex
	removed syncx.Broadcast
}

func (q *absentFailovers) all() []*absentSessions {
	if list := q.list.Load(); list != nil {
		return *list
	}
	return nil
}

// add makes sessions available for messages and clients.
func (q *absentFailovers) add(a *absentSessions) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list.Store(new(append(slices.Clone(q.all()), a)))
	q.n.SetUnrestored(true)
	q.n.Spawn(a.buildIndex)
}

// remove forgets sessions, once none of them is being restored.
func (q *absentFailovers) remove(a *absentSessions) {
	a.discard()
	q.mu.Lock()
	defer q.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(q.all()), func(o *absentSessions) bool { return o == a })
	if len(left) > 0 {
		q.list.Store(&left)
		return
	}
	q.list.Store(nil)
	q.n.SetUnrestored(false)
	q.removed.WakeAll()
}

// discard forgets all sessions, after the cluster has evicted this node.
func (q *absentFailovers) discard() {
	for _, a := range q.all() {
		q.remove(a)
	}
}

// await returns when all sessions are restored.
func (q *absentFailovers) await(ctx context.Context) error {
	return q.removed.Until(ctx, &q.mu, func() bool { return q.list.Load() == nil })
}

// restoreClient restores a client's session, if that has come with the failover at a membership
// index and is not restored yet.
func (q *absentFailovers) restoreClient(clientID string, index uint64) {
	for _, a := range q.all() {
		if a.index != index {
			continue
		}
		<-a.indexed
		if s := a.byID[clientID]; s != nil {
			a.restore(s)
		}
	}
}

// RestoreSubscribers implements engine.Node.
func (n *clusterNode) RestoreSubscribers(topic string) {
	for _, a := range n.absent.all() {
		if !a.isIndexed() && !n.matchesInherited(topic) {
			continue // the message is for none of them, and need not wait
		}
		<-a.indexed
		for _, s := range a.byFilter.AppendMatches(nil, topic) {
			a.restore(s)
		}
	}
}

// matchesInherited reports whether a topic matches a route of a failed node.
func (n *clusterNode) matchesInherited(topic string) bool {
	return slices.ContainsFunc(n.remote.index.Load().AppendMatches(nil, topic), route.isInherited)
}

// run restores sessions in the background, until the node stops. After the last one, it tells the
// cluster that this node needs the routes of failed nodes no longer.
func (q *absentFailovers) run() {
	n := q.n
	for n.Context().Err() == nil {
		// This comes first. The sessions of all failovers up to it are in the list by then.
		index := n.failovers.done.Load()
		switch list := q.all(); {
		case len(list) > 0 && list[0].index <= index:
			list[0].restoreAll(n.Context())
			q.remove(list[0])
		case len(list) == 0 && n.IsUp() && index == n.AppliedIndex() && n.State().IsHeir(n.Name()):
			if !q.announce(index) {
				n.Sleep(membership.CallRetryInterval)
			}
		default:
			select {
			case <-q.wake:
			case <-n.Context().Done():
			}
		}
	}
}

// announce proposes fsm.AnnouncedCommand, and reports whether this node is no heir any more.
func (q *absentFailovers) announce(index uint64) bool {
	n := q.n
	if n.Routes().AwaitAllPropagated(n.Context()) != nil {
		return false
	}
	_, err := n.Replicator().Propose(n.Context(), fsm.AnnouncedCommand(index))
	return err == nil && !n.State().IsHeir(n.Name())
}
