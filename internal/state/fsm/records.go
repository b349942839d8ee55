package fsm

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// Every node has every session, and most sessions of a large fleet belong to absent clients. Such a
// session and its Placement are one record in a chunks.Map, which has no pointers. All other
// clients have structs, in State.placements and State.sessions.
//
// A command unpacks the record of a client before it changes anything, and the client is packed
// again at the end of the command if that is possible. The old record stays where it is meanwhile,
// and is hidden by the Placement, because to remove it would copy its chunk once more.
//
// Each node decides for itself which clients are records. So packing changes the effect of no
// command, and does not show in a snapshot. The caller holds s.mu for all methods in this file.

// records has all that is needed to read a record.
type records struct {
	byID *chunks.Map
	// longLists has the Subscriptions beyond maxPackedBytes, by ClientID. They lie apart, so that a
	// message for their session does not copy them.
	longLists *chunks.Map
	roles     numbered[role]
}

// A record begins with the number of its role, and then these bits tell what follows.
const (
	nameIsClientID   = 1 << iota // the name of the Placement's Creator is left out
	withSameCreator              // the session has the Creator of the Placement
	withOtherCreator             // the session has a Creator of its own
	withClaim
	withSpooled
	withLongList
)

// appendRecord appends a record without the number of its role.
func appendRecord(b []byte, id string, p *Placement, sess *Session) []byte {
	at := len(b)
	b = codec.AppendUint(codec.AppendUint(append(b, 0), p.Epoch), p.Epoch-p.MovedEpoch)
	creator := p.Creator
	if creator.Name == id {
		b[at] |= nameIsClientID
		creator.Name = ""
	}
	b = creator.Append(b)
	b = codec.AppendUint(codec.AppendUint(b, uint64(sess.Expiry)), uint64(sess.DisconnectedAt))
	b = codec.AppendUint(codec.AppendUint(b, sess.Top), sess.MaybeSentUpTo)
	b = codec.AppendUint(codec.AppendUint(b, sess.Recorded), sess.LastBroadcast)
	switch {
	case sess.creator == nil:
	case *sess.creator == p.Creator:
		b[at] |= withSameCreator
	default:
		b[at] |= withOtherCreator
		b = sess.creator.Append(b)
	}
	if sess.claimed != 0 {
		b[at] |= withClaim
		b = codec.AppendUint(b, p.Epoch-sess.claimed)
		b = codec.AppendUint(codec.AppendUint(b, sess.served), sess.servedAt)
	}
	if sess.spooled != nil {
		b[at] |= withSpooled
		b = sess.spooled.appendTo(b)
	}
	if sess.Subscriptions.bytes() > maxPackedBytes {
		b[at] |= withLongList
		return b
	}
	return append(b, sess.Subscriptions.pack()...)
}

// splitRole returns the number of a record's role, and the rest of the record.
func splitRole(record string) (number uint32, rest string) {
	r := codec.NewStringReader(record)
	number = r.Uint32()
	return number, record[len(record)-len(r.Rest()):]
}

// readPlacement reads the Placement of a record, and returns the record's bits. The strings of the
// Creator refer to the record.
func (t *records) readPlacement(id string, r *codec.Reader, p *Placement) (has byte) {
	t.roles.items[r.Uint32()].expand(p)
	has = r.Byte()
	p.Epoch = r.Uint()
	p.MovedEpoch = p.Epoch - r.Uint()
	p.Creator = readCreatorRef(r)
	if has&nameIsClientID != 0 {
		p.Creator.Name = id
	}
	return has
}

// read reads a record. The results refer to the record and to each other; see detach.
func (t *records) read(id, record string, p *Placement, sess *Session) {
	r := codec.NewStringReader(record)
	has := t.readPlacement(id, r, p)
	*sess = Session{
		Expiry: r.Uint32(), DisconnectedAt: int64(r.Uint()), Top: r.Uint(),
		MaybeSentUpTo: r.Uint(), Recorded: r.Uint(), LastBroadcast: r.Uint(),
	}
	if has&withSameCreator != 0 {
		sess.creator = &p.Creator
	}
	if has&withOtherCreator != 0 {
		sess.SetCreator(ReadCreator(r))
	}
	if has&withClaim != 0 {
		sess.claimed = p.Epoch - r.Uint()
		sess.served = r.Uint()
		sess.servedAt = r.Uint()
	}
	if has&withSpooled != 0 {
		sess.spooled = readSpooled(r)
	}
	sess.Subscriptions.packed = record[len(record)-len(r.Rest()):]
	if has&withLongList != 0 {
		sess.Subscriptions.packed, _ = t.longLists.Get(id)
	}
}

// copyOf returns the contents of a record in memory of their own.
func (t *records) copyOf(id, record string) (*Placement, *Session) {
	p, sess := new(Placement), new(Session)
	t.read(id, record, p, sess)
	detach(p, sess)
	return p, sess
}

// detach replaces the strings of a record that was read by copies. Each of them would keep a whole
// chunk in memory.
func detach(p *Placement, sess *Session) {
	p.Creator = p.Creator.clone()
	if subs := &sess.Subscriptions; len(subs.packed) <= maxPackedBytes {
		subs.packed = strings.Clone(subs.packed)
	}
}

// placement returns the Placement of a client, or nil. It is inlined, so that the result can be on
// the caller's stack.
func (s *State) placement(id string) *Placement { return s.loadPlacement(id, new(Placement)) }

//go:noinline
func (s *State) loadPlacement(id string, into *Placement) *Placement {
	if p := s.placements[id]; p != nil {
		return p
	}
	record, ok := s.records.byID.Get(id)
	if !ok {
		return nil
	}
	s.records.readPlacement(id, codec.NewStringReader(record), into)
	into.Creator = into.Creator.clone()
	return into
}

// session returns the stored session of a client for reading, nil if there is none.
func (s *State) session(id string) *Session {
	if sess := s.sessions[id]; sess != nil || s.placements[id] != nil {
		return sess
	}
	record, ok := s.records.byID.Get(id)
	if !ok {
		return nil
	}
	_, sess := s.records.copyOf(id, record)
	return sess
}

// unpack gives a client structs until the end of the command, and returns its Placement or nil.
func (s *State) unpack(id string) *Placement {
	if n := len(s.changed); n == 0 || s.changed[n-1] != id {
		s.changed = append(s.changed, id)
	}
	if p := s.placements[id]; p != nil {
		return p
	}
	record, ok := s.records.byID.Get(id)
	if !ok {
		return nil
	}
	id = strings.Clone(id)
	p, sess := s.records.copyOf(id, record)
	sess.version = s.version
	s.sessions[id] = sess
	s.placements[id] = p
	number, _ := splitRole(record)
	s.releaseRole(number)
	return p
}

// maxSubscribing is the number of sessions in State.subscribing.
const maxSubscribing = 1024

// packChanged ends a change. Earlier results of mutableSession must not be changed afterwards.
func (s *State) packChanged() {
	s.mostPlacements = max(s.mostPlacements, len(s.placements))
	for _, id := range s.changed {
		sess := s.sessions[id]
		switch {
		case sess == nil || !s.canPack(id, sess):
		case sess.claimed == 0 || sess.Subscriptions.set == nil:
			s.pack(id)
		case !slices.Contains(s.subscribing, id):
			s.subscribing = append(s.subscribing, strings.Clone(id))
		}
	}
	clear(s.changed)
	s.changed = s.changed[:0]
	for ; len(s.subscribing) > maxSubscribing; s.subscribing = s.subscribing[1:] {
		s.pack(s.subscribing[0])
	}
	if s.mostPlacements > 8*len(s.placements)+4096 { // a map keeps its memory, and so does a clone
		s.placements = maps.Collect(maps.All(s.placements))
		s.sessions = maps.Collect(maps.All(s.sessions))
		s.changed = nil
		s.mostPlacements = 0
	}
}

// canPack reports whether a client can be a record. A failover changes only the role of a record,
// so markOwnerFailed must have no effect on its session.
func (s *State) canPack(id string, sess *Session) bool {
	if len(sess.Entries) > 0 || len(sess.Received) > 0 || !s.countsAsAbsent(sess) ||
		sess.claimed != 0 && sess.MaybeSentUpTo != sess.Top {
		return false
	}
	p := s.placements[id]
	return p != nil && p.Owner != "" && p.isPlain()
}

// pack replaces the structs of a client by a record, if that is possible.
func (s *State) pack(id string) {
	sess := s.sessions[id]
	if sess == nil || !s.canPack(id, sess) {
		return
	}
	p := s.placements[id]
	var buf [256]byte
	b := codec.AppendUint(buf[:0], uint64(s.acquireRole(roleOf(id, p))))
	s.records.byID.Put(id, string(appendRecord(b, id, p, sess)))
	if sess.Subscriptions.bytes() > maxPackedBytes {
		s.records.longLists.Put(id, sess.Subscriptions.pack())
	} else {
		s.records.longLists.Delete(id)
	}
	delete(s.placements, id)
	delete(s.sessions, id)
}

// ownedRecords returns the records that are not hidden, and whose owner is a node.
func (s *State) ownedRecords(node string) iter.Seq2[string, string] {
	return func(yield func(id, record string) bool) {
		for id, record := range s.records.byID.From("") {
			number, _ := splitRole(record)
			if s.placements[id] == nil && s.records.roles.items[number].owner == node &&
				!yield(id, record) {
				return
			}
		}
	}
}

// numbered gives values small numbers, by which records refer to them.
type numbered[V any] struct {
	items []V // by number; a free number has the zero value
	free  []uint32
}

func (t *numbered[V]) add(v V) (number uint32) {
	if len(t.free) == 0 {
		t.items = append(t.items, v)
		return uint32(len(t.items) - 1)
	}
	number = t.free[len(t.free)-1]
	t.free = t.free[:len(t.free)-1]
	t.items[number] = v
	return number
}

func (t *numbered[V]) remove(number uint32) {
	var zero V
	t.items[number] = zero
	t.free = append(t.free, number)
}
