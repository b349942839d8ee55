package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/syncx"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/spool"
)

// The start of a single broker reads the sums of a backlog in place of its entries; see
// spool.Summary.

// summary is the state of a session for that. It is guarded by the session's lock.
type summary struct {
	spool.Summary
	uncounted *spool.Uncounted // nil unless the start has left shared bodies out
	// hasWill is set if the queue may have a will that is still stored. The start must read that
	// entry; see Routed.mayRepeat.
	hasWill bool
}

func (s *Session) ensureSummary() *summary {
	if s.sums == nil {
		s.sums = new(summary)
	}
	return s.sums
}

// noteStored records what the summary must know of an entry in the store. The caller holds s.mu.
func (s *Session) noteStored(e *core.Entry) {
	if will := e.Msg.ID.Origin == storedWillOrigin; will || e.SharesBody {
		sum := s.ensureSummary()
		sum.hasWill, sum.SharesBodies = sum.hasWill || will, sum.SharesBodies || e.SharesBody
	}
}

func (ls *localStore) PagedChanged(s *Session) {
	sum := s.ensureSummary()
	paged := s.queue.Paged()
	sum.hasWill = sum.hasWill && s.b.wills.anyUnfinished()
	// The store may still have reserved entries that the sums lack.
	if paged == nil || sum.hasWill || !s.durable || !s.phase.lives() || s.queue.Reserved() > 0 {
		return
	}
	if ops := sum.Update(SessionSpace(s.clientID), paged); ops != nil {
		ls.log.Write(ops...)
	}
}

// beforeChange is called before a record of an entry is written or deleted. The caller holds s.mu.
func (ls *localStore) beforeChange(s *Session, e *core.Entry) {
	if s.sums != nil && s.sums.Covers(e.Seq) {
		ls.log.Write(s.sums.Delete(SessionSpace(s.clientID)))
	}
}

// releaseBody releases the body that an entry shares. The caller holds s.mu.
func (s *Session) releaseBody(e *core.Entry) {
	var uncounted *spool.Uncounted
	if s.sums != nil {
		uncounted = s.sums.uncounted
	}
	s.b.bodies.Release(uncounted, e)
}

// countBodies reads which bodies the entries share that the start has left out. Until it has ended,
// no body is deleted.
func (b *Broker) countBodies(sessions []*Session) {
	retry := func(step func() error) bool {
		for logged := false; ; logged = true {
			err := step()
			if err == nil {
				return true
			}
			if !logged && b.life.Err() == nil {
				b.log.Error("cannot read a queue from the store; trying again", "error", err)
			}
			if !syncx.Sleep(b.life, kv.MaxRetryInterval) {
				return false
			}
		}
	}
	for _, s := range sessions {
		if !retry(func() error { return s.countBodies(b.life) }) {
			return
		}
	}
	retry(func() error { return b.bodies.Sweep(b.life, b.cfg.Storage, b.localWriter.Flush) })
}

func (s *Session) countBodies(ctx context.Context) error {
	s.lock()
	defer s.mu.Unlock()
	for u := s.sums.uncounted; u.From <= u.Through && s.durable; {
		from, through := u.From, u.Through
		s.mu.Unlock()
		list, last, err := spool.ReadReferences(ctx, s.b.cfg.Storage,
			SessionSpace(s.clientID), from,
			through)
		s.lock()
		if err != nil {
			return err
		}
		if s.durable { // otherwise the Space may be that of the client's next session
			s.b.bodies.Count(u, list, last)
		}
	}
	return nil
}
