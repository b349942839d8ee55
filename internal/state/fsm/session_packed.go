package fsm

import (
	"iter"
	"maps"
	"math"
)

// Every node has every session, and most sessions of a large fleet belong to absent clients and
// have no entries of their own. Such a session is packed into the placement of its client, where it
// takes a quarter of the memory. The other sessions are in State.unpacked.
//
// Packing changes the effect of no command, and does not show in a snapshot. The caller holds s.mu
// for all functions in this file.

// packedSession has the fields that a packed Session can have. The zero value is no session.
type packedSession struct {
	subscriptions string // Subscriptions.packed
	broadcasts    *Broadcasts

	expiry, disconnectedAt       uint32
	top, maybeSentUpTo, recorded uint32
	hasCreator                   bool // it is that of the placement
	// knownAbsent is set only if Session.isAbsent is true; see State.noteAbsence. It may also be
	// set for a session that is not packed, and is here because it fits into the padding.
	knownAbsent bool
}

// hasSession reports whether a session is packed into p, which may be nil.
func (p *plainPlacement) hasSession() bool { return p != nil && p.expiry != 0 }

// packSession copies a session into p, and reports whether p can hold all of it.
func (p *plainPlacement) packSession(sess *Session) bool {
	greatest := max(uint64(sess.DisconnectedAt), sess.Top, sess.MaybeSentUpTo, sess.Recorded)
	if len(sess.Entries) > 0 || len(sess.Received) > 0 || sess.spooled != nil ||
		sess.Subscriptions.set != nil || !sess.isAbsent() || greatest > math.MaxUint32 ||
		sess.creator != nil && *sess.creator != *p.creator {
		return false
	}
	p.packedSession = packedSession{
		subscriptions: sess.Subscriptions.packed, broadcasts: sess.broadcasts,
		expiry: sess.Expiry, disconnectedAt: uint32(sess.DisconnectedAt), top: uint32(sess.Top),
		maybeSentUpTo: uint32(sess.MaybeSentUpTo), recorded: uint32(sess.Recorded),
		hasCreator: sess.creator != nil, knownAbsent: true,
	}
	return true
}

// copySession returns a copy of the packed session in the memory of into, nil if there is none.
func (p *plainPlacement) copySession(into *Session) *Session {
	if !p.hasSession() {
		return nil
	}
	*into = Session{
		Subscriptions: Subscriptions{packed: p.subscriptions}, broadcasts: p.broadcasts,
		Expiry: p.expiry, DisconnectedAt: int64(p.disconnectedAt), Top: uint64(p.top),
		MaybeSentUpTo: uint64(p.maybeSentUpTo), Recorded: uint64(p.recorded),
	}
	if p.hasCreator {
		into.creator = p.creator
	}
	return into
}

// session returns the stored session of a client for reading, nil if there is none. It is inlined,
// so that the copy of a packed session can be on the caller's stack.
func (s *State) session(id string) *Session { return s.loadSession(id, new(Session)) }

//go:noinline
func (s *State) loadSession(id string, into *Session) *Session {
	if sess := s.unpacked[id]; sess != nil {
		return sess
	}
	return s.placements.plain[id].copySession(into)
}

// allSessions is an iterator over the stored sessions. The loop must not keep or change one.
func (s *State) allSessions(yield func(id string, sess *Session) bool) {
	sessionsOf(maps.All(s.unpacked), maps.All(s.placements.plain))(yield)
}

// sessionsOf is allSessions for the maps of a State or of a view.
func sessionsOf(unpacked iter.Seq2[string, *Session], placements iter.Seq2[string, *plainPlacement],
) iter.Seq2[string, *Session] {
	return func(yield func(string, *Session) bool) {
		for id, sess := range unpacked {
			if !yield(id, sess) {
				return
			}
		}
		var sess Session
		for id, p := range placements {
			if p.hasSession() && !yield(id, p.copySession(&sess)) {
				return
			}
		}
	}
}

// pack packs the session of a client, if that is possible. Earlier results of mutableSession must
// not be changed afterwards.
func (s *State) pack(id string) {
	sess := s.unpacked[id]
	if sess == nil || sess.claimed != 0 {
		return
	}
	s.placements.view.save(id)
	if p := s.placements.plain[id]; p != nil && p.packSession(sess) {
		s.view.sessions.save(id)
		delete(s.unpacked, id)
	}
}

// unpack undoes pack, and returns the session for changes. It returns nil if none is packed.
func (s *State) unpack(id string) *Session {
	p := s.placements.plain[id]
	if !p.hasSession() {
		return nil
	}
	sess := p.copySession(new(Session))
	sess.version = s.version
	s.putSession(id, sess)
	s.placements.view.save(id)
	p.packedSession = packedSession{}
	return sess
}
