package engine

import (
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
)

// proposeMove completes m with the messages that have arrived since the session left its previous
// home, and passes it to propose. It does so with the session's lock held, so that later changes
// are proposed after the move. It returns false if the session has ended here.
func (s *session) proposeMove(m fsm.Move, propose func(cmd []byte)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.phase.lives() {
		return false
	}
	m.From = s.brought
	s.core.Entries(func(e *core.Entry) {
		if e.Seq > s.brought {
			m.Tail = append(m.Tail, *e)
		}
	})
	// If the CONNECT is refused after this, the session must not end earlier than before.
	m.Expiry = max(m.Expiry, s.expiry)
	s.epoch, s.held = m.Epoch, m.Epoch
	s.setDurable(true)
	propose(m.Command())
	return true
}

// moveCommitted is called when the replicated log has the move of proposeMove.
func (s *session) moveCommitted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase == phaseSettling {
		s.enter(phaseHome) // not before, since the session could not return what its groups got
		s.awaitConnect()   // it may have timed out
		s.endMissing()
	}
}
