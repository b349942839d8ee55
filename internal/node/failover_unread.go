package node

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// An adopted session that wakes is an engine.UnreadSession. The sessionReader then reads its queue,
// from the replicated state or from the shared store.
//
// In a shared store, it first raises the session's Fence. Until then, late writes of the failed
// node still reach the session. That does no harm, because this node has neither written nor sent
// anything of it. For the same reason, the next successor can read the session as it is if this
// node fails too.

// slowRead is the time without a result after which the store counts as not answering, for the
// sessions that have waited for kv.FailureTimeout. While it answers, a session waits for its turn
// without a limit, and its read then has the whole kv.FailureTimeout. Otherwise a message for a
// large fleet would always be refused.
const slowRead = time.Second

// sessionReader reads the queues of these sessions.
type sessionReader struct {
	n *clusterNode

	mu     sync.Mutex // taken after the lock of a session
	unread map[*engine.UnreadSession]*sessionRead
	// The sessions in urgent are read before those in normal. A session may be in both.
	urgent, normal []*sessionRead
	failed         []*sessionRead // watch queues them again
	workers        int
	isWatched      bool
	hasLogged      bool // a failure, since unread was last empty
	lastRead       time.Time
	refusing       int             // the number of unread sessions that refuse messages
	emptied        syncx.Broadcast // unread is empty
}

// sessionRead is a session that must be read. Its other fields are guarded by sessionReader.mu.
type sessionRead struct {
	*engine.UnreadSession
	added, firstTry             time.Time
	isQueued, isUrgent, refuses bool
}

// Read implements engine.Node.
func (n *clusterNode) Read(u *engine.UnreadSession) {
	r := &n.reader
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unread[u] = &sessionRead{UnreadSession: u, added: time.Now()}
	r.enqueue(r.unread[u])
	if !r.isWatched && n.SharedWriter() != nil {
		r.isWatched = true
		n.Spawn(r.watch)
	}
}

// enqueue queues a session for the workers. The caller holds r.mu.
func (r *sessionReader) enqueue(u *sessionRead) {
	u.isQueued = true
	u.isUrgent = false
	r.normal = append(r.normal, u)
	if r.workers < loaders {
		r.workers++
		r.n.Spawn(r.work)
	}
}

// Hurry implements engine.Node.
func (n *clusterNode) Hurry(session *engine.UnreadSession) {
	r := &n.reader
	r.mu.Lock()
	defer r.mu.Unlock()
	if u := r.unread[session]; u != nil && u.isQueued && !u.isUrgent {
		u.isUrgent = true
		r.urgent = append(r.urgent, u)
	}
}

// AwaitReads implements engine.Node.
func (n *clusterNode) AwaitReads(ctx context.Context) error {
	n.reader.mu.Lock()
	unread := slices.Collect(maps.Keys(n.reader.unread))
	n.reader.mu.Unlock()
	for _, u := range unread {
		if err := u.Session.Place().AwaitRead(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitAll returns when no session is unread.
func (r *sessionReader) awaitAll(ctx context.Context) error {
	return r.emptied.Until(ctx, &r.mu, func() bool { return len(r.unread) == 0 })
}

// isFailing reports whether a session refuses messages because it cannot be read.
func (r *sessionReader) isFailing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.refusing > 0
}

// next takes a session from the queues. If it returns nil, the worker must end.
func (r *sessionReader) next() *sessionRead {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, queue := range []*[]*sessionRead{&r.urgent, &r.normal} {
		for len(*queue) > 0 {
			u := (*queue)[0]
			(*queue)[0] = nil
			*queue = (*queue)[1:]
			if !u.isQueued {
				continue
			}
			u.isQueued = false
			if u.firstTry.IsZero() {
				u.firstTry = time.Now()
			}
			return u
		}
	}
	r.workers--
	return nil
}

// work reads sessions until none is queued.
func (r *sessionReader) work() {
	for u := r.next(); u != nil; u = r.next() {
		if r.read(u) {
			r.remove(u)
		} else {
			r.retryLater(u)
		}
	}
}

// read tries to read a session once, and reports whether the session is complete or gone. It first
// waits for the messages that were on their way to the failed node.
func (r *sessionReader) read(u *sessionRead) (done bool) {
	n, s := r.n, u.Session
	id := s.ClientID()
	if n.storeRefuses(id) && !s.IsElsewhere() && n.Context().Err() == nil {
		return false // a shard that hangs must not occupy the workers
	}
	err := n.failovers.awaitDone(n.Context(), s.Place().FailoverIndex())
	in := n.State().GotOne(n.Name(), s.Place().FailoverIndex(), id)
	if err != nil || n.Context().Err() != nil || s.IsElsewhere() || in == nil {
		s.Abandon()
		return true
	}
	in.NothingRerouted = u.NothingRerouted(n.failovers.isLongDone())
	found, err := n.placement.loadAdopted(in, s.Created())
	switch {
	case err != nil && n.SharedWriter() != nil:
		r.logFailure(id, err)
		n.Sleep(kv.RetryInterval)
		return false
	case err != nil: // see logPlacement.loadFailover
		s.Abandon()
	case found:
		u.Fill(in)
		u.FinishRestore()
	default: // it has ended, or its first CONNECT was never answered
		u.Vanish()
		n.SessionEnded(id, 0)
	}
	return true
}

func (r *sessionReader) logFailure(clientID string, err error) {
	r.mu.Lock()
	isFirst := !r.hasLogged
	r.hasLogged = true
	r.mu.Unlock()
	if isFirst && r.n.Context().Err() == nil {
		r.n.Log().Error("cannot read a session from the store; retrying",
			"client_id", clientID, "error", err)
	}
}

func (r *sessionReader) retryLater(u *sessionRead) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isWatched { // the node stops
		r.enqueue(u)
		return
	}
	r.failed = append(r.failed, u)
}

func (r *sessionReader) remove(u *sessionRead) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unread, u.UnreadSession)
	r.lastRead = time.Now()
	if u.refuses {
		r.refusing--
	}
	if len(r.unread) == 0 {
		r.hasLogged = false
		r.emptied.WakeAll()
	}
}

// watch repeats the reads of a shared store that have failed, and lets the sessions refuse for
// which nobody should wait any longer. It ends when none is unread, or the node stops.
func (r *sessionReader) watch() {
	for goesOn := true; goesOn; {
		runs := r.n.Sleep(kv.RetryInterval)
		for _, u := range r.takeOverdue() {
			u.Refuse(packets.ImplementationSpecificError)
		}
		r.n.adoptions.notify()
		r.mu.Lock()
		for _, u := range r.failed {
			r.enqueue(u)
		}
		r.failed = nil
		goesOn = runs && len(r.unread) > 0
		r.isWatched = goesOn
		r.mu.Unlock()
	}
}

// takeOverdue returns the sessions that must start to refuse.
func (r *sessionReader) takeOverdue() (overdue []*sessionRead) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range r.unread {
		began, silentSince := u.firstTry, u.firstTry
		if began.IsZero() { // the session waits for its turn
			began, silentSince = u.added, r.lastRead
		}
		if u.refuses || time.Since(silentSince) < slowRead ||
			!r.n.hasWaited(began, u.Session.ClientID()) {
			continue
		}
		u.refuses = true
		r.refusing++
		overdue = append(overdue, u)
	}
	return overdue
}
