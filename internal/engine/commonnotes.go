package engine

import (
	"errors"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Notes are commands that tell the other nodes which QoS 2 messages are in the shared store; see
// package fsm. Whoever waits for the store also waits for the notes.

// noteEntry returns the note for an entry, nil if it needs none. The caller holds s.mu.
func (s *session) noteEntry(e *core.Entry) []byte {
	return fsm.NoteHad(s.clientID, s.fence.Epoch, s.fence.Step, e)
}

// noteEntries returns the notes for all entries that are in the store. The caller holds s.mu.
func (s *session) noteEntries() (notes []byte) {
	s.core.Kept(func(e *core.Entry) {
		if s.keeps(e) {
			notes = append(notes, s.noteEntry(e)...)
		}
	})
	return notes
}

// hasUnnoted reports whether the session has a message that its publisher may send again, and of
// which neither a note nor the dedup.History would tell the next home. Such a session must not
// move. There are two kinds of these messages:
//
//   - Messages of shared groups. If this node were lost, the group would get the message twice. If
//     the next home were lost, this node would still say that the group has it.
//   - Inherited messages that count as agreed on this node alone; see fsm.State.TakeUnnoted. The
//     next home would give the session a repetition as well.
func (s *session) hasUnnoted() (has bool) {
	n, noted := s.b.cluster, uint64(0)
	if in := n.state.Kept(n.name(), s.clientID); in != nil {
		noted = in.Kept.Noted
	}
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.core.Entries(func(e *core.Entry) {
		if e.Share != "" {
			has = has || s.b.knownHereAlone(e)
		} else if e.Fresh && e.Seq > noted {
			has = has || n.state.Delivered.HasAgreed(e.Msg.Publisher, e.Msg.Origin, to)
		}
	})
	return has
}

// noteOver returns the note that the client may now use a packet identifier for another message.
// The caller holds s.mu.
func (s *session) noteOver(packetID uint16) []byte {
	return fsm.NoteOver(s.clientID, packetID, s.b.cluster.moments.Next())
}

// endNumbers records the numbers that a session has used. The caller holds s.mu.
func (s *session) endNumbers() {
	for n := s.b.cluster; n != nil; {
		last := n.lastNumber.Load()
		if last >= s.core.Last() || n.lastNumber.CompareAndSwap(last, s.core.Last()) {
			return
		}
	}
}

// note proposes notes, in the order of the calls.
func (n *clusterNode) note(notes [][]byte, wait *acceptance) {
	cmd := fsm.NotesCommand()
	leave := func() {
		wait.add()
		n.c.ProposeAsync(cmd, func(_ any, err error) {
			n.replication.noticeClose(err)
			code := packets.Success
			// ErrResultUnknown means that it was applied
			if err != nil && !errors.Is(err, ErrResultUnknown) {
				code = packets.ServerUnavailable
			}
			wait.finish(code)
		})
	}
	for _, note := range notes {
		if len(cmd)+len(note) > changesChunk {
			leave()
			cmd = fsm.NotesCommand()
		}
		cmd = append(cmd, note...)
	}
	leave()
}
