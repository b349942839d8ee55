package engine

import (
	"context"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// Sessions is the registry of all sessions of this node. Each of them is live, or hibernates as a
// record; see session_sleep.go. Any goroutine may call it.
type Sessions struct {
	b       *Broker
	numbers atomic.Uint64
	// histories has what remains of the sessions that have ended or moved.
	histories monitor.Histories
	// timers has the ClientIDs for runTimers, by the time since began.
	timers     chunks.Schedule
	began      time.Time
	timerAdded chan struct{}
	// toSleep is for letSessionsSleep. It has ClientIDs, so that it keeps no Session in memory that
	// has started to hibernate meanwhile.
	toSleep *syncx.Batcher[string]
	toCheck *syncx.Batcher[*Session] // for runAuthorizationChecks

	// mu is taken after the lock of a session. records and absent may be read without it.
	mu   sync.RWMutex
	live map[string]*Session
	// records has all ClientIDs. The value for a live session is empty, or outdated.
	records    chunks.Map
	references map[string]*references // of the records that have any
	own        int                    // counts the records of the broker's own sessions
	// absent has the subscriptions that are not in Broker.index, with their ClientIDs and QoS.
	absent chunks.Index
	local  map[Closer]struct{} // subscriptions of the program
	// claims holds a channel for each ClientID that a goroutine holds; see Claim.
	claims map[string]chan struct{}
}

func (r *Sessions) init(b *Broker) {
	r.b = b
	r.began = time.Now()
	r.timerAdded = make(chan struct{}, 1)
	r.toSleep = syncx.NewBatcher[string]()
	r.toCheck = syncx.NewBatcher[*Session]()
	r.live = make(map[string]*Session)
	r.references = make(map[string]*references)
	r.local = make(map[Closer]struct{})
	r.claims = make(map[string]chan struct{})
}

// Has reports whether a client has a session, in either form.
func (r *Sessions) Has(id string) bool {
	_, has := r.records.Get(id)
	return has
}

// RecordBytes returns the memory of the records and of their subscriptions.
func (r *Sessions) RecordBytes() int { return r.records.Bytes() + r.absent.Bytes() }

// liveSession returns the session of a client if that is live, as it is while the client is
// connected.
func (r *Sessions) liveSession(id string) *Session {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.live[id]
}

// IsAwake reports whether a client has a session that is not hibernating.
func (r *Sessions) IsAwake(id string) bool { return r.liveSession(id) != nil }

// Wake returns the session of a client for a change, or nil. The session can hibernate again at any
// time, unless the ClientID is claimed. Its broadcasts stay in the list. The caller holds no lock
// of a session.
func (r *Sessions) Wake(id string) *Session {
	for {
		s, record := r.find(id)
		if record == "" {
			return s
		}
		if s := r.wakeRecord(id, record); s != nil {
			return s
		}
	}
}

// Peek returns the session of a client for reading, or nil. If the session hibernates, Peek returns
// a copy, which does not change.
func (r *Sessions) Peek(id string) *Session {
	s, record := r.find(id)
	if record == "" {
		return s
	}
	s, _ = r.b.readRecord(id, record)
	r.mu.RLock()
	defer r.mu.RUnlock()
	refs := r.references[id]
	refs.describe(s)
	if refs != nil {
		s.restrictions = refs.restrictions.Clone()
	}
	return s
}

// find returns a live session, or a record, or neither.
func (r *Sessions) find(id string) (s *Session, record string) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	s = r.live[id]
	if s == nil {
		record, _ = r.records.Get(id)
	}
	return s, record
}

// From calls fn with the result of Peek for the ClientIDs that are not less than first, in that
// order, until it returns false.
func (r *Sessions) From(first string, fn func(*Session) bool) {
	for id := range r.records.From(first) {
		if s := r.Peek(id); s != nil && !fn(s) {
			return
		}
	}
}

// sleeping returns the ClientIDs of the sessions that hibernate, with the beginnings of their
// records.
func (r *Sessions) sleeping() iter.Seq2[string, recordHead] {
	return func(yield func(string, recordHead) bool) {
		for id, record := range r.records.From("") {
			if record != "" && r.liveSession(id) == nil && !yield(id, readHead(record)) {
				return
			}
		}
	}
}

// allLive returns the sessions that are live, in no order.
func (r *Sessions) allLive() []*Session {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.AppendSeq(make([]*Session, 0, len(r.live)), maps.Values(r.live))
}

// liveClients is allLive without the system sessions.
func (r *Sessions) liveClients() []*Session {
	return slices.DeleteFunc(r.allLive(), func(s *Session) bool { return s.system != nil })
}

// DeferExpiry keeps the session of a client that is connecting.
func (r *Sessions) DeferExpiry(id string) {
	r.Wake(id).VisitLive((*Session).deferExpiry)
}

// put makes s the session of its client, who has none or one that has ended.
func (r *Sessions) put(s *Session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.insert(s)
}

// insert is put for a caller that holds r.mu.
func (r *Sessions) insert(s *Session) {
	if naming.IsReserved(s.clientID) && !r.Has(s.clientID) {
		r.own++
	}
	r.live[s.clientID] = s
	r.records.Put(s.clientID, "")
}

// countClients returns the number of the sessions, without the broker's own.
func (r *Sessions) countClients() int {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.records.Len() - r.own
}

// putAfter is put, unless the client has another session than old, which may have ended.
func (r *Sessions) putAfter(old, s *Session) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.hasOnly(s.clientID, old) {
		return false
	}
	r.insert(s)
	return true
}

// hasOnly reports whether a client has no session but s, which may be nil. The caller holds r.mu.
func (r *Sessions) hasOnly(id string, s *Session) bool {
	return s != nil && r.live[id] == s || !r.Has(id)
}

func (r *Sessions) remove(s *Session) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.live[s.clientID] == s {
		delete(r.live, s.clientID)
		r.records.Delete(s.clientID)
		if naming.IsReserved(s.clientID) {
			r.own--
		}
	}
}

// historyOf returns the history of a client's session, or nil if there is no session.
func (r *Sessions) historyOf(id string) (h *monitor.LiveHistory) {
	r.mu.RLock()
	if s := r.live[id]; s != nil {
		h = s.history.Load()
	} else if refs := r.references[id]; refs != nil {
		h = refs.history
	}
	r.mu.RUnlock()
	if h != nil || !r.Has(id) {
		return h
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.live[id]; s != nil {
		return s.ensureHistory()
	}
	if r.references[id] == nil && r.Has(id) {
		r.references[strings.Clone(id)] = new(references)
	}
	return r.references[id].ensureHistory()
}

// Claim makes the caller the only one that sets up a connection for a ClientID, or moves its
// session, until it calls release. It waits for an earlier caller.
func (r *Sessions) Claim(ctx context.Context, id string) (release func(), err error) {
	for {
		r.mu.Lock()
		before, taken := r.claims[id]
		if !taken {
			mine := make(chan struct{})
			r.claims[id] = mine
			r.mu.Unlock()
			return func() {
				r.mu.Lock()
				delete(r.claims, id)
				r.mu.Unlock()
				close(mine)
			}, nil
		}
		r.mu.Unlock()
		select {
		case <-before:
		case <-ctx.Done():
			return nil, errs.ErrClosed
		}
	}
}

// stopWills stops the timers of delayed wills when the broker shuts down.
func (r *Sessions) stopWills() {
	for _, s := range r.allLive() {
		s.lock()
		if s.will != nil {
			s.will.Cancel()
		}
		s.unlock()
	}
}

// Closer is a subscription of the application.
type Closer interface{ Close() error }

// AddLocal registers a subscription of the application, so that Shutdown closes
// it.
func (r *Sessions) AddLocal(l Closer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.local[l] = struct{}{}
}

// RemoveLocal undoes AddLocal.
func (r *Sessions) RemoveLocal(l Closer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.local, l)
}

// closeLocal closes all subscriptions of the application.
func (r *Sessions) closeLocal() {
	r.mu.RLock()
	list := slices.Collect(maps.Keys(r.local))
	r.mu.RUnlock()
	for _, l := range list {
		_ = l.Close() // cannot fail
	}
}
