package node

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// A failover does not restore the sessions that the eviction has deferred. The successor adopts
// them, which makes none of them live (engine/place_adopt.go). Only the acknowledgements of their
// messages wait for that. A client that returns has its own session adopted at once.
//
// The routes of the failed node lead to its successors until these have announced their own; see
// fsm/failover_absent.go. A node that has restarted is its own successor, and keeps its routes.

// adoption is the work for the offline sessions that this node has got in one failover.
type adoption struct {
	engine.Adoption
	index   uint64 // the membership index of the failover
	failed  string
	adopted chan struct{}   // closed when all records exist, or never will
	ctx     context.Context // ends when the adoption is complete, or is given up
	cancel  context.CancelFunc

	// mu is held while a session is adopted, and before its lock. The sessions up to the ClientID
	// last, and those in taken, are adopted or need not be.
	mu    sync.Mutex
	last  string
	taken map[string]bool
}

// take reports whether the caller must take care of a client's session, which nobody else does
// afterwards. The caller holds a.mu.
func (a *adoption) take(id string) bool {
	if id <= a.last || a.taken[id] {
		return false
	}
	a.taken[id] = true
	return true
}

// adoptions has those that are not complete, the oldest first.
type adoptions struct {
	n    *clusterNode
	list atomic.Pointer[[]*adoption] // it is replaced with mu held
	wake chan struct{}

	mu      sync.Mutex
	changed syncx.Broadcast // see await
}

func (q *adoptions) all() []*adoption {
	if list := q.list.Load(); list != nil {
		return *list
	}
	return nil
}

// begin returns the adoption for a plan, or nil if it needs none. It is called on Apply's
// goroutine, before any message can be routed for the sessions.
func (q *adoptions) begin(index uint64, plan *fsm.FailoverPlan) *adoption {
	if !plan.HasAbsent {
		return nil
	}
	a := &adoption{
		Adoption: q.n.BeginAdoption(), index: index, failed: plan.Failed,
		taken: make(map[string]bool), adopted: make(chan struct{}),
	}
	a.ctx, a.cancel = context.WithCancel(q.n.Context())
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list.Store(new(append(slices.Clone(q.all()), a)))
	return a
}

func (q *adoptions) remove(a *adoption) {
	a.cancel()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.list.Store(new(slices.DeleteFunc(slices.Clone(q.all()), func(o *adoption) bool {
		return o == a
	})))
	q.changed.WakeAll()
	syncx.Notify(q.wake)
}

// discard ends the adoptions from before an eviction, and returns when they add no more records.
func (q *adoptions) discard(term uint64) {
	for _, a := range q.all() {
		if a.Term < term {
			a.mu.Lock() // see hurry
			a.cancel()
			a.mu.Unlock()
			<-a.adopted
		}
	}
}

// takeOwnSessions has the system sessions and the protected ones restored with the failover,
// because they refuse publishers when they are full.
func (n *clusterNode) takeOwnSessions(f *failover) {
	a := f.adoption
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range f.sessions {
		a.take(f.sessions[i].ClientID)
	}
	// The ClientIDs of tenants lie amid the broker's own.
	afterTenants := strings.TrimSuffix(naming.TenantRoot, "/") + "0"
	for _, first := range append(n.b.ProtectedClients(), engine.ReservedPrefix, afterTenants) {
		for in := range n.State().Got(n.Name(), f.index, first) {
			if !naming.IsReserved(in.ClientID) && in.ClientID != first {
				break
			}
			if a.take(in.ClientID) {
				f.sessions = append(f.sessions, *in)
			}
		}
	}
}

// run does all the work of an adoption.
func (q *adoptions) run(a *adoption) {
	defer q.remove(a)
	n := q.n
	count, unread := q.adopt(a)
	q.readAll(a, unread)
	if count > 0 && a.ctx.Err() == nil {
		n.Log().Info("sessions of offline clients adopted", "node", a.failed, "sessions", count)
	}
}

// adopt makes the records, after those of earlier failovers, and returns their number. unread has
// the ClientIDs for readAll.
func (q *adoptions) adopt(a *adoption) (count int, unread []string) {
	defer close(a.adopted)
	for _, earlier := range q.all() {
		if earlier.index < a.index {
			<-earlier.adopted
		}
	}
	for in := range q.n.State().Got(q.n.Name(), a.index, "") {
		if a.ctx.Err() != nil || q.n.Term() != a.Term {
			break
		}
		a.mu.Lock()
		if !a.taken[in.ClientID] {
			q.n.Adopt(in, a.Adoption)
			count++
		}
		a.last = in.ClientID
		a.mu.Unlock()
		if q.n.SharedWriter() != nil || in.Stored.DisconnectedAt == 0 {
			unread = append(unread, in.ClientID)
		}
	}
	return count, unread
}

// hurry adopts a client's session now, if this node has got it in the failover at a membership
// index, and that failover has started. If another node has got it, hurry makes sure that it is not
// adopted after it has moved here.
func (q *adoptions) hurry(index uint64, id string) {
	for _, a := range q.all() {
		if a.index != index {
			continue
		}
		a.mu.Lock()
		in := q.n.State().GotOne(q.n.Name(), index, id)
		if a.take(id) && in != nil && a.ctx.Err() == nil {
			q.n.Adopt(in, a.Adoption)
		}
		a.mu.Unlock()
	}
}

// readTogether is the number of sessions that readAll wakes at a time.
const readTogether = 512

// readAll wakes sessions once, so that they are read. A session whose client was connected then
// stores when it was disconnected. Only a shared store knows when its sessions expire, and how much
// their queues take of the limits.
func (q *adoptions) readAll(a *adoption, ids []string) {
	n := q.n
	for some := range slices.Chunk(ids, readTogether) {
		if a.ctx.Err() != nil {
			return
		}
		for _, id := range some {
			n.b.Sessions().Wake(id)
		}
		_ = n.reader.awaitAll(a.ctx) // it fails only when a.ctx has ended
	}
}

// await returns when all sessions are adopted, and read if the nodes share a store. Otherwise it
// returns ErrStoreUnavailable.
func (q *adoptions) await(ctx context.Context) error {
	if q.n.SharedWriter() == nil {
		return awaitAdopted(ctx, q.all()...)
	}
	failing := false
	err := q.changed.Until(ctx, &q.mu, func() bool {
		failing = q.n.reader.isFailing()
		return failing || len(q.all()) == 0
	})
	if failing {
		return engine.ErrStoreUnavailable
	}
	return err
}

func awaitAdopted(ctx context.Context, list ...*adoption) error {
	for _, a := range list {
		select {
		case <-a.adopted:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// notify lets await look at the reader again.
func (q *adoptions) notify() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.changed.WakeAll()
}

// hasUnread reports whether sessions must still be read from a shared store.
func (q *adoptions) hasUnread() bool { return q.n.SharedWriter() != nil && len(q.all()) > 0 }

// AdoptionFor implements engine.Node.
func (n *clusterNode) AdoptionFor(topic string) <-chan struct{} {
	list := n.adoptions.all()
	if len(list) == 0 {
		return nil
	}
	last := list[len(list)-1].adopted // the others end before it
	select {
	case <-last:
		return nil
	default:
	}
	if !n.matchesInherited(topic) {
		return nil
	}
	return last
}

// matchesInherited reports whether a topic matches a route of a failed node.
func (n *clusterNode) matchesInherited(topic string) bool {
	return slices.ContainsFunc(n.State().AppendRoutes(nil, topic), func(r *fsm.Route) bool {
		return route{Route: r}.isInherited()
	})
}

// endInheritance tells the cluster, after the last adoption, that this node needs the routes of
// failed nodes no longer. It runs until the node stops.
func (q *adoptions) endInheritance() {
	n := q.n
	for n.Context().Err() == nil {
		// This comes first. The adoptions of all failovers up to it are in the list by then.
		index := n.failovers.done.Load()
		if len(q.all()) > 0 || !n.IsUp() || index != n.AppliedIndex() ||
			!n.State().IsHeir(n.Name()) {
			select {
			case <-q.wake:
			case <-n.Context().Done():
			}
		} else if !q.announce(index) {
			n.Sleep(membership.CallRetryInterval)
		}
	}
}

// announce proposes fsm.AnnouncedCommand, and reports whether this node is no heir any more. A node
// that has stopped receiving stays an heir, since it may have given up the sessions.
func (q *adoptions) announce(index uint64) bool {
	n := q.n
	if n.Routes().AnnounceMissing(n.Context(), n.AbsentFilters()) != nil ||
		n.HasStoppedReceiving() {
		return false
	}
	_, err := n.Replicator().Propose(n.Context(), fsm.AnnouncedCommand(index))
	return err == nil && !n.State().IsHeir(n.Name())
}
