package fsm

import (
	"bytes"
	"iter"
	"maps"
	"strings"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/codec"
)

// Every node has every client of the cluster, and most clients of a large fleet have nothing in
// progress, whether they are connected or offline. The Placement of such a client, its will and its
// stored session are one record in a chunks.Map, which has no pointers. All other clients have
// structs, in State.placements and State.sessions.
//
// A command unpacks the record of a client before it changes anything, and the client is packed
// again at the end of the command if that is possible. The old record stays where it is meanwhile,
// and is hidden by the Placement, because to remove it would copy its chunk once more. A connected
// client is packed later, since more commands for it are likely to follow; see maxRecent. So is an
// offline client whose long list of subscriptions has changed.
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

// A record starts with the number of its role, and then these bits tell what follows.
const (
	nameIsClientID   = 1 << iota // the name of the Placement's Creator is left out
	withSameCreator              // the session has the Creator of the Placement
	withOtherCreator             // the session has a Creator of its own
	withClaim
	withSpooled
	withLongList
)

// appendRecord appends a record without the number of its role. sess may be nil.
func appendRecord(b []byte, id string, p *Placement, sess *Session) []byte {
	at := len(b)
	b = codec.AppendUint(codec.AppendUint(append(b, 0), p.Epoch), p.Epoch-p.MovedEpoch)
	creator := p.Creator
	if creator.Name == id {
		b[at] |= nameIsClientID
		creator.Name = ""
	}
	b = creator.Append(b)
	if p.Will != nil {
		b = appendWithout(b, p.Will, id)
	}
	if sess == nil {
		return b
	}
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

// appendWithout appends the size of a will, and its parts between the occurrences of the ClientID.
// Its topic and the name of its Principal usually contain that.
func appendWithout(b, will []byte, id string) []byte {
	b = codec.AppendUint(b, uint64(len(will)))
	if id == "" && len(will) > 0 {
		return codec.AppendBytes(b, will)
	}
	for len(will) > 0 {
		var part []byte
		part, will, _ = bytes.Cut(will, []byte(id))
		b = codec.AppendBytes(b, part)
	}
	return b
}

// readWith reads what appendWithout wrote, into memory of its own.
func readWith(r *codec.Reader, id string) []byte {
	size := int(r.Uint())
	will := make([]byte, 0, size)
	for len(will) < size {
		will = append(will, r.Bytes()...)
		if len(will) < size {
			will = append(will, id...)
		}
	}
	return will
}

// splitRole returns the number of a record's role, and the rest of the record.
func splitRole(record string) (number uint32, rest string) {
	r := codec.NewStringReader(record)
	number = r.Uint32()
	return number, record[len(record)-len(r.Rest()):]
}

// roleOf returns the role of a record. That of a hidden record means nothing.
func (t *records) roleOf(record string) *role {
	number, _ := splitRole(record)
	return &t.roles.items[number]
}

// readPlacement reads the Placement of a record, and returns the record's role and bits. The
// strings of the Creator refer to the record.
func (t *records) readPlacement(id string, r *codec.Reader, p *Placement) (as *role, has byte) {
	as = &t.roles.items[r.Uint32()]
	as.expand(p)
	has = r.Byte()
	p.Epoch = r.Uint()
	p.MovedEpoch = p.Epoch - r.Uint()
	p.Creator = readCreatorRef(r)
	if has&nameIsClientID != 0 {
		p.Creator.Name = id
	}
	if as.has(willTrait) {
		p.Will = readWith(r, id)
	}
	return as, has
}

// read reads a record, and leaves sess as it is unless the role has the storedTrait. The results
// refer to the record and to each other; see detach.
func (t *records) read(id, record string, p *Placement, sess *Session) {
	r := codec.NewStringReader(record)
	as, has := t.readPlacement(id, r, p)
	if !as.has(storedTrait) {
		return
	}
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
	if as.has(ownerFailedTrait) {
		sess.markOwnerFailed()
	}
	if has&withSpooled != 0 {
		sess.spooled = readSpooled(r)
	}
	sess.Subscriptions.packed = record[len(record)-len(r.Rest()):]
	if has&withLongList != 0 {
		sess.Subscriptions.packed, _ = t.longLists.Get(id)
	}
}

// copyOf returns the contents of a record in memory of their own. sess may be nil.
func (t *records) copyOf(id, record string) (p *Placement, sess *Session) {
	p = new(Placement)
	if t.roleOf(record).has(storedTrait) {
		sess = new(Session)
	}
	t.read(id, record, p, sess)
	detach(p, sess)
	return p, sess
}

// detach replaces the strings of a record that was read by copies. Each of them would keep a whole
// chunk in memory. sess may be nil.
func detach(p *Placement, sess *Session) {
	p.Creator = p.Creator.clone()
	if sess != nil && len(sess.Subscriptions.packed) <= maxPackedBytes {
		sess.Subscriptions.packed = strings.Clone(sess.Subscriptions.packed)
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
	if !ok || s.records.roleOf(record).isEmpty() {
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
	return s.unpackRecord(id, record)
}

// unpackRecord replaces a record that is not hidden by structs, and returns the Placement or nil.
func (s *State) unpackRecord(id, record string) *Placement {
	id = strings.Clone(id)
	p, sess := s.records.copyOf(id, record)
	if at := s.records.roleOf(record).endedAt; at != 0 {
		s.reportEnd(id, at)
	}
	number, _ := splitRole(record)
	s.releaseRole(number)
	if p.isEmpty() {
		s.records.byID.Delete(id)
		return nil
	}
	s.placements[id] = p
	if sess != nil {
		sess.version = s.version
		s.sessions[id] = sess
	}
	return p
}

// unpackAll unpacks the records whose roles match.
func (s *State) unpackAll(match func(*role) bool) {
	for id := range s.recordsWith(match) {
		s.unpack(id)
	}
}

// maxRecent is the number of connected clients that keep their structs after a change. Otherwise
// each step of a CONNECT, each message and each SUBSCRIBE would encode the whole record.
const maxRecent = 8192

// recentClients has the last clients that a command has changed, and that are packed later.
type recentClients struct {
	queue []string // the oldest first
	has   map[string]bool
}

// packChanged ends a change. Earlier results of mutableSession must not be changed afterwards.
func (s *State) packChanged() {
	s.mostPlacements = max(s.mostPlacements, len(s.placements))
	for _, id := range s.changed {
		switch sess := s.sessions[id]; {
		case sess != nil && sess.claimed == 0 && !sess.Subscriptions.isSlowToPack():
			s.pack(id)
		case !s.recent.has[id] && s.placements[id] != nil:
			id = strings.Clone(id)
			s.recent.has[id] = true
			s.recent.queue = append(s.recent.queue, id)
			s.trimRecent()
		}
	}
	clear(s.changed)
	s.changed = s.changed[:0]
	if s.mostPlacements > 8*len(s.placements)+4096 { // a map keeps its memory, and so does a clone
		s.placements = maps.Collect(maps.All(s.placements))
		s.sessions = maps.Collect(maps.All(s.sessions))
		s.changed = nil
		s.mostPlacements = 0
	}
}

// trimRecent packs the oldest clients beyond maxRecent, and forgets the oldest ones that have left.
func (s *State) trimRecent() {
	for ; len(s.recent.queue) > 0; s.recent.queue = s.recent.queue[1:] {
		id := s.recent.queue[0]
		if len(s.recent.queue) <= maxRecent && s.placements[id] != nil {
			return
		}
		delete(s.recent.has, id)
		s.pack(id)
	}
}

// packRecentOf packs the recent clients whose sessions a node owns.
func (s *State) packRecentOf(node string) {
	for _, id := range s.recent.queue {
		if p := s.placements[id]; p != nil && p.Owner == node {
			s.pack(id)
		}
	}
}

// canPack reports whether a client can be a record. A failover changes only the role of a record,
// so it must be able to defer the session. Either argument may be nil.
func (s *State) canPack(p *Placement, sess *Session) bool {
	if p == nil || sess == nil {
		return p != nil && p.isSettled() && !p.isEmpty()
	}
	return len(sess.Entries) == 0 && len(sess.Received) == 0 && s.canDefer(p, sess)
}

// pack replaces the structs of a client by a record, if that is possible.
func (s *State) pack(id string) {
	p, sess := s.placements[id], s.sessions[id]
	if !s.canPack(p, sess) {
		return
	}
	var buf [512]byte
	b := codec.AppendUint(buf[:0], uint64(s.acquireRole(s.roleOf(id, p, sess))))
	s.records.byID.Put(id, string(appendRecord(b, id, p, sess)))
	if sess != nil && sess.Subscriptions.bytes() > maxPackedBytes {
		s.records.longLists.Put(id, sess.Subscriptions.pack())
	} else {
		s.records.longLists.Delete(id)
	}
	delete(s.placements, id)
	delete(s.sessions, id)
}

// hasRole reports whether the role of any record matches.
func (t *records) hasRole(match func(*role) bool) bool {
	for i := range t.roles.items {
		if r := &t.roles.items[i]; r.records > 0 && match(r) {
			return true
		}
	}
	return false
}

// recordsWith returns the records that are not hidden, and whose roles match.
func (s *State) recordsWith(match func(*role) bool) iter.Seq2[string, string] {
	return func(yield func(id, record string) bool) {
		if !s.records.hasRole(match) {
			return
		}
		for id, record := range s.records.byID.From("") {
			if match(s.records.roleOf(record)) && s.placements[id] == nil && !yield(id, record) {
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
