package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/topics"
)

// A failover does not wait for the sessions of absent clients. The successor restores them in the
// background. A session that is needed earlier is restored at once, by the goroutine that needs it:
// before its client is served, and before a matching message is routed. So nobody can tell whether
// a session has been restored yet, and nobody waits for the others. With a shared store, its queue
// is read afterwards (sharedstore_unread.go).
//
// Meanwhile the routes of the failed node lead to its successors; see fsm/failover_absent.go.
// A node that has restarted is its own successor, and keeps all its routes meanwhile.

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
	reader *sessionReader // nil unless the nodes share a store

	nothingRerouted bool   // see checkRerouting
	releaseRoutes   func() // set by keepRoutes, or nil

	// ctx ends when no more sessions are restored. discard cancels it with mu held.
	ctx    context.Context
	cancel context.CancelFunc

	// byID and byFilter are complete when indexed is closed, and do not change afterwards.
	indexed  chan struct{}
	byID     map[string]*absentSession
	byFilter topics.Index[*absentSession]

	mu sync.Mutex
	// collecting has the sessions that were restored while the failover was in progress. They are
	// finished together with its other sessions, and isOver is set then.
	collecting []restoredSession
	isOver     bool
	restoring  sync.WaitGroup // counts the sessions that are being restored
}

// restoredSession is a session that collects messages until FinishRestore.
type restoredSession interface{ FinishRestore() }

// absentSession is one of the absentSessions.
type absentSession struct {
	absentClient
	restored sync.Once
}

// absentClient is a client whose session this node restores after the failover.
type absentClient struct {
	ClientID string
	Served   uint64 // see fsm.FailoverSession.Served
}

// absentClients returns the clients whose sessions a plan has left for later.
func (n *clusterNode) absentClients(index uint64, plan *fsm.FailoverPlan) (list []absentClient) {
	if !plan.HasAbsent {
		return nil
	}
	planned := make(map[string]bool)
	for i := range plan.Sessions {
		planned[plan.Sessions[i].ClientID] = true
	}
	for in := range n.State().Got(n.Name(), index) {
		if !planned[in.ClientID] {
			list = append(list, absentClient{in.ClientID, in.Served})
		}
	}
	return list
}

// takeOwnSessions has the broker's own sessions and the protected ones restored with the failover,
// because they refuse publishers when they are full.
func (n *clusterNode) takeOwnSessions(f *failover) {
	f.absent = slices.DeleteFunc(f.absent, func(s absentClient) bool {
		if !engine.IsOwnSession(s.ClientID) && !n.b.IsProtectedClient(s.ClientID) {
			return false
		}
		if in := n.storedAbsent(s, f.index); in != nil {
			f.sessions = append(f.sessions, *in)
		}
		return true
	})
}

// storedAbsent returns the replicated state of a session that this node has got at a membership
// index, or nil if this node has been evicted since.
func (n *clusterNode) storedAbsent(s absentClient, index uint64) *engine.FailoverSession {
	in := n.State().Stored(n.Name(), s.ClientID)
	if in == nil || in.Placement.FailoverIndex != index {
		return nil
	}
	in.Served = s.Served
	return in
}

// newAbsentSessions returns the sessions of a failover.
func (n *clusterNode) newAbsentSessions(f *failover) *absentSessions {
	a := &absentSessions{
		n: n, index: f.index, term: f.term, failed: f.failed, indexed: make(chan struct{}),
		list: make([]absentSession, len(f.absent)), nothingRerouted: f.nothingRerouted,
	}
	a.ctx, a.cancel = context.WithCancel(n.Context())
	for i, s := range f.absent {
		a.list[i].absentClient = s
	}
	if n.SharedWriter() != nil {
		a.reader = newSessionReader(a)
	}
	return a
}

// keepRoutes lets messages find the sessions of a node that has restarted. No inherited route tells
// which messages must wait for the index, so the failover does.
func (a *absentSessions) keepRoutes(f *failover) {
	a.releaseRoutes = a.n.Routes().KeepRoutes()
	f.filters = slices.DeleteFunc(f.filters, func(filter string) bool {
		return !routes.IsSharedFilter(filter) // releaseRoutes corrects these
	})
	<-a.indexed
}

// buildIndex makes the sessions known by their ClientIDs and their filters.
func (a *absentSessions) buildIndex() {
	defer close(a.indexed)
	a.byID = make(map[string]*absentSession, len(a.list))
	var filters []string
	for i := range a.list {
		s := &a.list[i]
		a.byID[s.ClientID] = s
		filters = a.n.State().AppendFilters(filters[:0], s.ClientID)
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
		if a.ctx.Err() != nil {
			a.mu.Unlock()
			return
		}
		a.restoring.Add(1)
		a.mu.Unlock()
		defer a.restoring.Done()
		a.create(s.absentClient)
	})
}

func (a *absentSessions) create(absent absentClient) {
	n := a.n
	in := n.storedAbsent(absent, a.index)
	if in == nil {
		return
	}
	in.NothingRerouted = a.nothingRerouted
	if a.reader != nil {
		a.reader.add(in)
		return
	}
	if found, _ := n.placement.load(n.Context(), in); !found {
		return // see logPlacement.loadFailover
	}
	s := n.RestoreSession(in)
	s.SetTerm(a.term)
	a.finish(s)
}

// finish calls FinishRestore, or leaves that to endFailover.
func (a *absentSessions) finish(s restoredSession) {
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

// endFailover finishes the sessions that have been restored so far.
func (a *absentSessions) endFailover() {
	a.mu.Lock()
	a.isOver = true
	list := a.collecting
	a.collecting = nil
	a.mu.Unlock()
	for _, s := range list {
		s.FinishRestore()
	}
}

// discard returns when no further session will be restored.
func (a *absentSessions) discard() {
	a.mu.Lock()
	a.cancel()
	a.mu.Unlock()
	a.restoring.Wait()
}

// restoreAll restores the remaining sessions.
func (a *absentSessions) restoreAll() {
	ctx := a.ctx
	<-a.indexed
	ordered := inClientOrder(a.list, func(s *absentSession) string { return s.ClientID })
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
		if a.reader != nil {
			a.reader.awaitAll()
		}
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
	changed syncx.Broadcast // see await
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
	if a.releaseRoutes != nil && q.n.Context().Err() == nil { // the next start needs them
		a.releaseRoutes()
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(q.all()), func(o *absentSessions) bool { return o == a })
	if len(left) > 0 {
		q.list.Store(&left)
		return
	}
	q.list.Store(nil)
	q.n.SetUnrestored(false)
	q.changed.WakeAll()
}

// discard forgets all sessions, after the cluster has evicted this node.
func (q *absentFailovers) discard() {
	for _, a := range q.all() {
		q.remove(a)
	}
}

// await returns when all sessions are restored, or ErrStoreUnavailable.
func (q *absentFailovers) await(ctx context.Context) error {
	failing := false
	err := q.changed.Until(ctx, &q.mu, func() bool {
		failing = slices.ContainsFunc(q.all(), func(a *absentSessions) bool {
			return a.reader != nil && a.reader.isFailing()
		})
		return failing || len(q.all()) == 0
	})
	if failing {
		return engine.ErrStoreUnavailable
	}
	return err
}

// startDelay is how long a node that starts waits for the sessions of absent clients. Unless they
// are many, its metrics and the quotas of tenants then count all of them from the first client on.
const startDelay = time.Second

// awaitAtStart is await for at most startDelay.
func (q *absentFailovers) awaitAtStart() {
	ctx, cancel := context.WithTimeout(q.n.Context(), startDelay)
	defer cancel()
	_ = q.await(ctx) // the others follow while the node serves
}

// notify lets await look at the sessions again.
func (q *absentFailovers) notify() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.changed.WakeAll()
}

// hasUnread reports whether sessions must still be read from a shared store.
func (q *absentFailovers) hasUnread() bool { return q.n.SharedWriter() != nil && len(q.all()) > 0 }

// restoreClient restores a client's session, if that has come with the failover at a membership
// index and is not restored yet. It returns ErrStoreUnavailable if the session cannot be read.
func (q *absentFailovers) restoreClient(ctx context.Context, clientID string, index uint64) error {
	for _, a := range q.all() {
		if a.index != index {
			continue
		}
		<-a.indexed
		if s := a.byID[clientID]; s != nil {
			a.restore(s)
		}
		if a.reader != nil {
			return a.reader.await(ctx, clientID)
		}
	}
	return nil
}

// matching returns the sessions that have subscribed to a topic, whether they are restored or not.
func (a *absentSessions) matching(topic string) []*absentSession {
	if !a.isIndexed() && !a.n.matchesInherited(topic) {
		return nil // the message is for none of them, and need not wait
	}
	<-a.indexed
	return a.byFilter.AppendMatches(nil, topic)
}

// matchesMany reports whether a message may have to restore more sessions than one round of reads.
func (q *absentFailovers) matchesMany(topic string) bool {
	return slices.ContainsFunc(q.all(), func(a *absentSessions) bool {
		return len(a.matching(topic)) > loaders
	})
}

// RestoreSubscribers implements engine.Node.
func (n *clusterNode) RestoreSubscribers(topic string) {
	for _, a := range n.absent.all() {
		matches := a.matching(topic)
		for _, s := range matches {
			a.restore(s)
			if a.reader != nil && len(matches) <= loaders { // it passes a message for a fleet
				a.reader.hurry(s.ClientID)
			}
		}
	}
}

// matchesInherited reports whether a topic matches a route of a failed node.
func (n *clusterNode) matchesInherited(topic string) bool {
	return slices.ContainsFunc(n.State().AppendRoutes(nil, topic), func(r *fsm.Route) bool {
		return route{Route: r}.isInherited()
	})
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
			list[0].restoreAll()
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
