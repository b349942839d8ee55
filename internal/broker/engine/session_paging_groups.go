package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// When a node fails while it redelivers a message of a shared group, the member may get a second
// copy. It recognises that by the first one in its queue, which may have left memory. So a session
// remembers for a while the numbers of the entries of which a copy may come.

// groupCopies has these numbers. It is guarded by the session's lock.
type groupCopies struct {
	numbers map[GroupMessage]uint64
	until   time.Time
}

// expectCopy records that a second copy may come of an entry of a shared group. The caller holds
// s.mu, unless no other goroutine knows the session yet.
func (s *Session) expectCopy(e *core.Entry) {
	if e.Share == "" || s.b.pager == nil || s.b.cluster == nil {
		return
	}
	p := s.pagingState()
	if p.copies == nil {
		p.copies = &groupCopies{numbers: make(map[GroupMessage]uint64)}
		time.AfterFunc(dedup.RerouteTimeout, s.expireCopies)
	}
	p.copies.numbers[GroupMessage{e.Msg.ID, e.Share}] = e.Seq
	p.copies.until = time.Now().Add(dedup.RerouteTimeout)
}

// expireCopies frees the numbers when no copy can arrive any more.
func (s *Session) expireCopies() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := time.Until(s.paging.copies.until); left > 0 && s.b.cluster.Context().Err() == nil {
		time.AfterFunc(left, s.expireCopies)
		return
	}
	s.paging.copies = nil
}

// expectNoCopy forgets an entry that has ended. The caller holds s.mu.
func (s *Session) expectNoCopy(e *core.Entry) {
	if s.paging == nil || s.paging.copies == nil {
		return
	}
	if key := (GroupMessage{e.Msg.ID, e.Share}); s.paging.copies.numbers[key] == e.Seq {
		delete(s.paging.copies.numbers, key)
	}
}

// hasQueued reports whether the queue has the message of a new entry already, in memory or as a
// paged entry of which a copy is expected. A reserved entry does not count: it is deleted as soon
// as any member has taken the message, and that may be this one. The caller holds s.mu.
func (s *Session) hasQueued(e *core.Entry) bool {
	if s.queue.Has(e.Msg.ID, e.Share) {
		return true
	}
	paged := s.queue.Paged()
	if paged == nil || s.paging == nil || s.paging.copies == nil {
		return false
	}
	seq := s.paging.copies.numbers[GroupMessage{e.Msg.ID, e.Share}]
	return paged.From <= seq && seq <= paged.Through && !s.queue.IsReserved(seq)
}
