package fsm

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// A snapshot of the levels 7 and 8 has the entry for a broadcast once, as a link that points to the
// broadcast before it. A session names its last link and a range of numbers. Such a session now
// gets ordinary entries, which move to the Spool while the snapshot is read.

// link is a record snapLink.
type link struct {
	entry  session.Entry // without a number
	before *link
}

// restoreLinks restores a record snapLink or snapLinked. The caller holds s.mu.
func (s *State) restoreLinks(kind byte, r *codec.Reader, rest *restoring) {
	var l *link
	if at := r.Uint(); at > uint64(len(rest.links)) {
		r.Fail()
	} else if at > 0 {
		l = rest.links[at-1]
	}
	if kind == snapLink {
		rest.decoder.r = r
		rest.links = append(rest.links, &link{rest.decoder.entry(), l})
		return
	}
	numbers := Range{r.Uint(), r.Uint()}
	var backward []session.Entry
	for seq := numbers.Through; seq >= numbers.From; seq-- {
		if l == nil || seq == 0 {
			r.Fail()
			return
		}
		e := l.entry
		e.Seq = seq
		backward = append(backward, e)
		l = l.before
	}
	for _, b := range slices.Backward(backward) {
		s.restoreEntry(rest, b, r)
	}
}
