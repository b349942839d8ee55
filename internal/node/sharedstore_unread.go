package node

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// With a shared store, a session that its failover has left for later (failover_absent.go) is
// restored in two steps. Whoever needs it creates an engine.UnreadSession, without I/O. The
// sessionReader then raises its Fence and reads its queue.
//
// Until then, late writes of the failed node still reach the session. That does no harm, because
// this node has neither written nor sent anything of it. For the same reason, the next successor
// can read the session as it is if this node fails too.

// slowRead is the time without a result after which the store counts as not answering, for the
// sessions that have waited for kv.FailureTimeout. While it answers, a session waits for its turn
// without a limit. Otherwise a message for a large fleet would always be refused.
const slowRead = time.Second

// sessionReader reads the sessions of one failover from the shared store.
type sessionReader struct {
	a            *absentSessions
	reroutableAt int64 // the time of the failover; see fsm.Backlog.ReroutableAfter
	logFailure   sync.Once

	mu     sync.Mutex
	unread map[string]*sessionRead // by ClientID
	// The sessions in urgent are read before those in normal. A session may be in both.
	urgent, normal []*sessionRead
	failed         []*sessionRead // watch queues them again
	workers        int
	lastRead       time.Time
	refusing       int             // the number of unread sessions that refuse messages
	emptied        syncx.Broadcast // unread is empty
}

// sessionRead is a session that must be read.
type sessionRead struct {
	in      *engine.FailoverSession
	session *engine.UnreadSession
	added   time.Time
	decided chan struct{} // closed when the session is read, or refuses

	// These are guarded by sessionReader.mu.
	firstTry                    time.Time
	isQueued, isUrgent, refuses bool
}

// newSessionReader returns a reader that works until a.ctx ends.
func newSessionReader(a *absentSessions) *sessionReader {
	r := &sessionReader{a: a, reroutableAt: a.n.b.Nano(), unread: make(map[string]*sessionRead)}
	a.n.Spawn(r.watch)
	return r
}

// add creates a session, and has it read.
func (r *sessionReader) add(in *engine.FailoverSession) {
	u := &sessionRead{
		in: in, session: r.a.n.RestoreUnread(in, r.a.term), added: time.Now(),
		decided: make(chan struct{}),
	}
	r.a.restoring.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unread[in.ClientID] = u
	r.enqueue(u)
}

// enqueue queues a session for the workers. The caller holds r.mu.
func (r *sessionReader) enqueue(u *sessionRead) {
	u.isQueued = true
	u.isUrgent = false
	r.normal = append(r.normal, u)
	if r.workers < loaders {
		r.workers++
		r.a.n.Spawn(r.work)
	}
}

// hurry has a session read before the others. It returns nil if the session is not unread.
func (r *sessionReader) hurry(clientID string) *sessionRead {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := r.unread[clientID]
	if u != nil && u.isQueued && !u.isUrgent {
		u.isUrgent = true
		r.urgent = append(r.urgent, u)
	}
	return u
}

// await returns when a session is not unread any more, or ErrStoreUnavailable.
func (r *sessionReader) await(ctx context.Context, clientID string) error {
	u := r.hurry(clientID)
	if u == nil {
		return nil
	}
	select {
	case <-u.decided:
	case <-ctx.Done():
		return ctx.Err()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unread[clientID] != nil {
		return engine.ErrStoreUnavailable
	}
	return nil
}

// awaitAll returns when no session is unread, or the reader has ended.
func (r *sessionReader) awaitAll() {
	_ = r.emptied.Until(r.a.ctx, &r.mu, func() bool { return len(r.unread) == 0 })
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

// read tries to read a session once, and reports whether the session is complete or gone.
func (r *sessionReader) read(u *sessionRead) (done bool) {
	n, ctx := r.a.n, r.a.ctx
	id := u.in.ClientID
	if ctx.Err() != nil {
		u.session.Abandon(packets.ServerUnavailable)
		return true
	}
	if n.storeRefuses(id) {
		return false // a shard that hangs must not occupy the workers
	}
	found, err := n.loadWithIdleTimeout(ctx, u.in, r.reroutableAt, func() {})
	switch {
	case ctx.Err() != nil:
		return false
	case err != nil:
		r.logFailure.Do(func() {
			n.Log().Error("cannot read a session from the store; retrying",
				"client_id", id, "error", err)
		})
		syncx.Sleep(ctx, kv.RetryInterval)
		return false
	case found:
		u.session.Fill(u.in)
		r.a.finish(u.session)
	default: // it has ended, or its first CONNECT was never answered
		u.session.Abandon(packets.Success)
		n.SessionEnded(id, 0)
	}
	return true
}

func (r *sessionReader) retryLater(u *sessionRead) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.a.ctx.Err() != nil { // watch may have ended
		r.enqueue(u)
		return
	}
	r.failed = append(r.failed, u)
}

func (r *sessionReader) remove(u *sessionRead) {
	defer r.a.restoring.Done()
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.unread, u.in.ClientID)
	r.lastRead = time.Now()
	if u.refuses {
		r.refusing--
	} else {
		close(u.decided)
	}
	if len(r.unread) == 0 {
		r.emptied.WakeAll()
	}
}

// watch repeats the reads that have failed, and lets the sessions refuse for which nobody should
// wait any longer.
func (r *sessionReader) watch() {
	for syncx.Sleep(r.a.ctx, kv.RetryInterval) {
		for _, u := range r.takeOverdue() {
			u.session.Refuse()
		}
		r.a.n.absent.notify()
		r.retry()
	}
	r.retry() // the workers abandon them
}

func (r *sessionReader) retry() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, u := range r.failed {
		r.enqueue(u)
	}
	r.failed = nil
}

// takeOverdue returns the sessions that must begin to refuse.
func (r *sessionReader) takeOverdue() (overdue []*sessionRead) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, u := range r.unread {
		silentSince := u.firstTry
		if silentSince.IsZero() {
			silentSince = r.lastRead
		}
		if u.refuses || time.Since(silentSince) < slowRead || !r.a.n.hasWaited(u.added, id) {
			continue
		}
		u.refuses = true
		r.refusing++
		close(u.decided)
		overdue = append(overdue, u)
	}
	return overdue
}
