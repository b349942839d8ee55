package fsm

import (
	"iter"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/chunks"
)

// view has the Placements and the sessions of a State as they were at one moment. One goroutine
// reads it without a lock, so the log does not wait for a pass over the fleet. To take a view
// copies no record, and only a pointer for each struct.
type view struct {
	placements map[string]*Placement
	sessions   map[string]*Session
	records    records
	ids        []string // the keys of both maps, sorted; set by all
}

// view returns a view of the present State. The caller does not hold s.mu.
func (s *State) view() *view {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.viewLocked()
}

func (s *State) viewLocked() *view {
	s.version++ // from now on, a session is copied before it changes
	return &view{
		placements: maps.Clone(s.placements), sessions: maps.Clone(s.sessions),
		records: records{
			byID: s.records.byID.Snapshot(), longLists: s.records.longLists.Snapshot(),
			roles: numbered[role]{items: slices.Clone(s.records.roles.items)},
		},
	}
}

// viewed is a client in a view. One of its fields may be nil.
type viewed struct {
	placement *Placement
	session   *Session
}

// all is an iterator over the clients, in the order of their ClientIDs. The loop must not change a
// client, nor keep it or its ClientID.
func (v *view) all(yield func(id string, c viewed) bool) {
	v.each("", func(r *role) bool { return !r.isEmpty() }, yield)
}

// from is all for the ClientIDs that are not less than first. It passes over the records whose
// roles do not match, which is much faster than to read them.
func (v *view) from(first string, match func(*role) bool) iter.Seq2[string, viewed] {
	return func(yield func(string, viewed) bool) { v.each(first, match, yield) }
}

func (v *view) each(first string, match func(*role) bool, yield func(id string, c viewed) bool) {
	if v.ids == nil {
		v.ids = slices.AppendSeq(slices.Collect(maps.Keys(v.placements)), maps.Keys(v.sessions))
		slices.Sort(v.ids)
		v.ids = slices.Compact(v.ids)
	}
	skipped, _ := slices.BinarySearch(v.ids, first)
	ids := v.ids[skipped:]
	p, sess := new(Placement), new(Session)
	byID := v.records.byID
	if !v.records.hasRole(match) {
		byID = new(chunks.Map)
	}
	for id, record := range byID.From(first) {
		as := v.records.roleOf(record)
		if !match(as) {
			continue
		}
		isHidden := false
		for ; len(ids) > 0 && ids[0] <= id; ids = ids[1:] {
			isHidden = ids[0] == id
			if !yield(ids[0], viewed{v.placements[ids[0]], v.sessions[ids[0]]}) {
				return
			}
		}
		if isHidden {
			continue
		}
		v.records.read(id, record, p, sess)
		read := viewed{placement: p}
		if as.has(storedTrait) {
			read.session = sess
		}
		if !yield(id, read) {
			return
		}
	}
	for _, id := range ids {
		if !yield(id, viewed{v.placements[id], v.sessions[id]}) {
			return
		}
	}
}

// allSessions is all for the stored sessions.
func (v *view) allSessions(yield func(id string, sess *Session) bool) {
	v.all(func(id string, c viewed) bool { return c.session == nil || yield(id, c.session) })
}
