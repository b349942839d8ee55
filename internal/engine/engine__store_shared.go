package engine

import (
	"context"
	"sync"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// writeWhole replaces the contents of the session's Space in one commit. The caller holds s.mu.
func (s *session) writeWhole() {
	space := sessionSpace(s.clientID)
	ops := append([]Op{{Space: space}, s.metaOp()}, s.wholeOps()...)
	s.b.cluster.sharedWriter.write(space, s.fence, s.dedupRecords(), ops...)
}

// writeRestored stores that the adoption of the session has ended. For rewrite, see phaseData. The
// caller holds s.mu.
func (s *session) writeRestored(rewrite bool) {
	s.queue.Entries(func(e *core.Entry) { rewrite = rewrite || e.Doubtful })
	if rewrite {
		// This also stores, for the next heir, which messages are doubtful, and what the notes
		// added. The next heir must not find a later time of disconnection without that.
		s.writeWhole()
		return
	}
	// The last home may have been lost before it could propose the notes.
	s.b.cluster.sharedWriter.write(sessionSpace(s.clientID), s.fence, s.dedupRecords(), s.metaOp())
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
	s.b.journal.replace(s)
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
	s.queue.BeginAfter(n.lastNumber.Load())
	if in := n.state.Kept(n.name(), s.clientID); in != nil {
		s.queue.BeginAfter(in.Kept.Noted) // the last session may have been only in the store
	}
}

// fetchedStored reads the end of a session that has come from a node with which this one shares a
// store. The caller holds s.mu.
func (s *session) fetchedStored(rest *codec.Reader) {
	s.lastTransferred = s.queue.Last() // the shared store has all of them
	stored := s.lastTransferred
	if rest.More() && rest.Bool() { // the last home could not write to the store
		stored = 0
	}
	s.queue.Hold(true, stored)
}

// beginMove makes new messages wait until the shared store has the session from this node. It
// reports whether this node has already collected messages for the session.
func (s *session) beginMove() (collected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.move = new(pendingMove)
	return s.queue.Last() > s.lastTransferred
}

// moveIn writes a session to the shared store whose home is now this node. o is its present
// owner, and epoch that of the move.
func (s *session) moveIn(o *fsm.Owner, epoch uint64) {
	s.mu.Lock()
	m := s.move
	s.move = nil
	if m == nil || o == nil || o.Settled != epoch || !s.enter(phaseOwned) {
		s.mu.Unlock()
		if m != nil {
			for _, a := range m.end() {
				a.finish(packets.ServerUnavailable)
			}
		}
		return
	}
	s.epoch, s.servedEpoch, s.fence = epoch, epoch, fenceOf(o)
	s.durable = true
	s.writeWhole()
	if s.conn == nil && s.timer == nil {
		s.awaitConnect() // it may have timed out
	}
	s.mu.Unlock()
	for _, a := range m.end() {
		s.b.cluster.sharedWriter.enqueue(a)
	}
}

// holdGroupMessages makes QoS 2 messages wait until the store knows that the client is connected,
// if one of them belongs to a shared group. A new cluster would otherwise hand on a message that
// the client has got [MQTT-4.8.2-5]. The caller holds s.mu.
func (s *session) holdGroupMessages() {
	if !s.durable {
		return
	}
	s.queue.Entries(func(e *core.Entry) {
		if e.Share != "" && e.QoS == 2 && isRedeliverable(e) {
			s.queue.Hold(true, 0)
		}
	})
}

// fenceOf returns the Fence with which the home of a session writes to the shared store. The
// Fence grows with every move, because each has a new epoch, and with every loss of a home. o may
// be nil.
func fenceOf(o *fsm.Owner) Fence {
	if o == nil {
		return Fence{}
	}
	return Fence{Epoch: o.Settled, Step: o.Since}
}

// pendingMove is the move of a session to this node, from its arrival until the session is in the
// store.
type pendingMove struct {
	mu    sync.Mutex
	waits []*pending
	over  bool
}

// await makes a message wait until the session is stored. The caller holds the session's lock.
func (m *pendingMove) await(r *routed) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.over {
		a := r.pending()
		a.add()
		m.waits = append(m.waits, a)
	}
}

// end ends the move and returns those who have waited.
func (m *pendingMove) end() []*pending {
	m.mu.Lock()
	defer m.mu.Unlock()
	waits := m.waits
	m.waits, m.over = nil, true
	return waits
}

// endMove ends the move of a session that will not be stored by this node, with a result for
// those who wait.
func (s *session) endMove(code packets.ReasonCode) {
	s.mu.Lock()
	m := s.move
	s.move = nil
	s.mu.Unlock()
	if m == nil {
		return
	}
	for _, a := range m.end() {
		a.finish(code)
	}
}

// dedupRecordFor returns the note for an entry, nil if it needs none. The caller holds s.mu.
func (s *session) dedupRecordFor(e *core.Entry) []byte {
	return fsm.NoteHad(s.clientID, s.fence.Epoch, s.fence.Step, e)
}

// dedupRecords returns the notes for all entries that are in the store. The caller holds s.mu.
func (s *session) dedupRecords() (notes []byte) {
	s.queue.Kept(func(e *core.Entry) {
		if s.stores(e) {
			notes = append(notes, s.dedupRecordFor(e)...)
		}
	})
	return notes
}

// hasUnrecorded reports whether the session has a message that its publisher may send again, and of
// which neither a note nor the dedup.History would tell the next home. Such a session must not
// move. There are two kinds of these messages:
//
//   - Messages of shared groups. If this node were lost, the group would get the message twice. If
//     the next home were lost, this node would still say that the group has it.
//   - Inherited messages that count as agreed on this node alone; see fsm.State.TakeUnnoted. The
//     next home would give the session a repetition as well.
func (s *session) hasUnrecorded() (has bool) {
	n, noted := s.b.cluster, uint64(0)
	if in := n.state.Kept(n.name(), s.clientID); in != nil {
		noted = in.Kept.Noted
	}
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queue.Entries(func(e *core.Entry) {
		if e.Share != "" {
			has = has || s.b.isKnownOnlyLocally(e)
		} else if e.Fresh && e.Seq > noted {
			has = has || n.state.Delivered.HasAgreed(e.Msg.Publisher, e.Msg.Origin, to)
		}
	})
	return has
}

// dedupRecordForRelease returns the note that the client may now use a packet identifier for another message.
// The caller holds s.mu.
func (s *session) dedupRecordForRelease(packetID uint16) []byte {
	return fsm.NoteOver(s.clientID, packetID, s.b.cluster.clock.Next())
}

// recordLastNumber records the numbers that a session has used. The caller holds s.mu.
func (s *session) recordLastNumber() {
	for n := s.b.cluster; n != nil; {
		last := n.lastNumber.Load()
		if last >= s.queue.Last() || n.lastNumber.CompareAndSwap(last, s.queue.Last()) {
			return
		}
	}
}

// rewriteSessions writes the sessions of this node to a shared store that has lost them. The
// journal never has more than a part of them, whether the store works or not.
func (n *cluster) rewriteSessions(ctx context.Context) (count int, err error) {
	j := n.sharedWriter

	for _, s := range n.b.sessions.all() {
		if err := j.awaitRoom(ctx); err != nil {
			return count, err
		}
		s.mu.Lock()
		switch {
		case s.phase == phaseRestoring:
			s.rewrite = true // it is written when the adoption ends
			count++
		case s.durable && (s.phase == phaseOwned || s.phase == phaseTransferring), s.isEnding():
			s.writeWhole()
			count++
		}
		s.mu.Unlock()
	}
	return count, nil
}
