package engine

import (
	"github.com/shoalmq/shoal/internal/base/syncx"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/internal/store/spool"
)

// The start of a single broker reads the sums of a backlog in place of its entries; see
// spool.Summary.

func (s *Session) ensureSums() *spool.Summary {
	if s.sums == nil {
		s.sums = new(spool.Summary)
	}
	return s.sums
}

// readSums is ensureSums for a caller that adds nothing.
func (s *Session) readSums() *spool.Summary {
	if s.sums == nil {
		return new(spool.Summary)
	}
	return s.sums
}

// noteStored records what the summary must know of an entry in the store. The caller holds s.mu.
func (s *Session) noteStored(e *core.Entry) {
	if will := e.Msg.ID.Origin == storedWillOrigin; will || e.SharesBody {
		sum := s.ensureSums()
		sum.HasWill, sum.SharesBodies = sum.HasWill || will, sum.SharesBodies || e.SharesBody
	}
}

func (ls *localStore) PagedChanged(s *Session) {
	sum := s.ensureSums()
	paged := s.queue.Paged()
	sum.HasWill = sum.HasWill && s.b.wills.anyUnfinished()
	// The store may still have reserved entries that the sums lack.
	if paged == nil || sum.HasWill || !s.durable || !s.phase.Lives() || s.queue.Reserved() > 0 {
		return
	}
	if ops := sum.Update(sessionkv.Space(s.clientID), paged); ops != nil {
		ls.log.Write(ops...)
	}
}

// releaseBody releases the body that an entry shares. The caller holds s.mu.
func (s *Session) releaseBody(e *core.Entry) { s.b.bodies.Release(sessionkv.Space(s.clientID), e) }

// countBodies reads which bodies the entries share that the start has left out. Until it has ended,
// no body is deleted.
func (b *Broker) countBodies(spaces []string) {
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
	for _, space := range spaces {
		if !retry(func() error { return b.bodies.Count(b.life, b.cfg.Storage, space) }) {
			return
		}
	}
	retry(func() error { return b.bodies.Sweep(b.life, b.cfg.Storage, b.localWriter.Flush) })
}
