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
func (p *Place) expectCopy(e *core.Entry) {
	if e.Share == "" || p.s.b.pager == nil {
		return
	}
	t := p.ensureTransit()
	if t.copies == nil {
		t.copies = &groupCopies{numbers: make(map[GroupMessage]uint64)}
		time.AfterFunc(dedup.RerouteTimeout, p.expireCopies)
	}
	t.copies.numbers[GroupMessage{e.Msg.ID, e.Share}] = e.Seq
	t.copies.until = time.Now().Add(dedup.RerouteTimeout)
}

// expireCopies frees the numbers when no copy can arrive any more.
func (p *Place) expireCopies() {
	s := p.s
	s.lock()
	defer s.unlock()
	if left := time.Until(p.transit().copies.until); left > 0 &&
		s.b.cluster.Context().Err() == nil {
		time.AfterFunc(left, p.expireCopies)
		return
	}
	p.transit().copies = nil
	s.releaseExtras()
}

// expectNoCopy forgets an entry that has ended. The caller holds s.mu.
func (p *Place) expectNoCopy(e *core.Entry) {
	if p.transit().copies == nil {
		return
	}
	if key := (GroupMessage{e.Msg.ID, e.Share}); p.transit().copies.numbers[key] == e.Seq {
		delete(p.transit().copies.numbers, key)
	}
}

// hasQueued reports whether the queue has the message of a new entry already, in memory or as a
// paged entry of which a copy is expected. A reserved entry does not count: it is deleted as soon
// as any member has taken the message, and that may be this one. The caller holds s.mu.
func (p *Place) hasQueued(e *core.Entry) bool {
	if p.s.queue.Has(e.Msg.ID, e.Share) {
		return true
	}
	paged := p.s.queue.Paged()
	if paged == nil || p.transit().copies == nil {
		return false
	}
	seq := p.transit().copies.numbers[GroupMessage{e.Msg.ID, e.Share}]
	return paged.From <= seq && seq <= paged.Through && !p.s.queue.IsReserved(seq)
}
