package engine

import (
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// writeWhole replaces the contents of the session's Space in one commit. The caller holds s.mu.
func (s *session) writeWhole() {
	space := sessionSpace(s.clientID)
	ops := append([]Op{{Space: space}, s.metaOp()}, s.wholeOps()...)
	s.b.cluster.commonLog.write(space, s.fence, s.noteEntries(), ops...)
}

// writeAdopted stores that the adoption of the session has ended. For rewrite, see phaseData. The
// caller holds s.mu.
func (s *session) writeAdopted(rewrite bool) {
	s.core.Entries(func(e *core.Entry) { rewrite = rewrite || e.Doubtful })
	if rewrite {
		// This also stores, for the next heir, which messages are doubtful, and what the notes
		// added. The next heir must not find a later time of disconnection without that.
		s.writeWhole()
		return
	}
	// The last home may have been lost before it could propose the notes.
	s.b.cluster.commonLog.write(sessionSpace(s.clientID), s.fence, s.noteEntries(), s.metaOp())
}

// writeIfNew writes a persistent session that the store does not have yet, and reports whether it
// did so. epoch is that of the client's claim.
func (s *session) writeIfNew(epoch uint64, expiry uint32) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.durable || !s.phase.lives() {
		return false
	}
	s.epoch, s.expiry = epoch, expiry
	s.takeFence()
	s.setDurable(true)
	s.b.journal.whole(s)
	return true
}

// takeFence sets the Fence of the session from the replicated state. The caller holds s.mu.
func (s *session) takeFence() { s.fence = fenceOf(s.b.cluster.state.Owner(s.clientID)) }

// beginNumbers makes the numbers of a new session's entries greater than those of the client's
// last session here. The replicated log may hear of the end of that session late, or never if this
// node is lost. Its notes would then count for new entries with the same numbers; see
// fsm.Session.Noted.
func (s *session) beginNumbers() {
	n := s.b.cluster
	s.core.BeginAfter(n.lastNumber.Load())
	if in := n.state.Kept(n.name(), s.clientID); in != nil {
		s.core.BeginAfter(in.Kept.Noted) // the last session may have been only in the store
	}
}

// fetchedStored reads the end of a session that has come from a node with which this one shares a
// store. The caller holds s.mu.
func (s *session) fetchedStored(rest *codec.Reader) {
	s.brought = s.core.Last() // the shared store has all of them
	stored := s.brought
	if rest.More() && rest.Bool() { // the last home could not write to the store
		stored = 0
	}
	s.core.Hold(true, stored)
}

// beginMove makes new messages wait until the shared store has the session from this node. It
// reports whether this node has already collected messages for the session.
func (s *session) beginMove() (collected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.move = new(move)
	return s.core.Last() > s.brought
}

// lives reports whether the session can still change on this node.
func (s *session) lives() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase.lives()
}

// moveIn writes a session to the shared store whose home is now this node. o is its present
// owner, and epoch that of the move.
func (s *session) moveIn(o *fsm.Owner, epoch uint64) {
	s.mu.Lock()
	m := s.move
	s.move = nil
	if m == nil || o == nil || o.Settled != epoch || !s.enter(phaseHome) {
		s.mu.Unlock()
		if m != nil {
			for _, a := range m.end() {
				a.finish(packets.ServerUnavailable)
			}
		}
		return
	}
	s.epoch, s.held, s.fence = epoch, epoch, fenceOf(o)
	s.durable = true
	s.writeWhole()
	if s.conn == nil && s.timer == nil {
		s.awaitConnect() // it may have timed out
	}
	s.mu.Unlock()
	for _, a := range m.end() {
		s.b.cluster.commonLog.enqueue(a)
	}
}

// refusesInSeries reports whether the session refuses the message in sc.r because the shared store
// fails, or has failed for an earlier message of its series. failed says that the store failed
// when the message arrived from another node. The caller holds s.mu.
func (s *session) refusesInSeries(sc *scratch, e *core.Entry, failed bool) bool {
	n, id := s.b.cluster, sc.r.series
	switch {
	case s.offered != nil && s.conn == nil && n.mayBeAgreed(s.offered.at) && !n.commonLog.full():
		// While the store fails, the publisher gets an error nevertheless.
		return n.broken.HadAt(id, s.offered.broken)
	case s.keeps(e) && (failed || n.commonLog.refuses()):
		n.broken.Add(id)
	case !n.broken.Has(id) || (!s.keeps(e) && s.expiry == 0):
		return false
	}
	if s.offered != nil {
		s.offered.broken = n.broken.Now()
	}
	return true
}

// holdGroupMessages makes QoS 2 messages wait until the store knows that the client is connected,
// if one of them belongs to a shared group. A new cluster would otherwise hand on a message that
// the client has got [MQTT-4.8.2-5]. The caller holds s.mu.
func (s *session) holdGroupMessages() {
	if !s.durable {
		return
	}
	s.core.Entries(func(e *core.Entry) {
		if e.Share != "" && e.QoS == 2 && shareable(e) {
			s.core.Hold(true, 0)
		}
	})
}
