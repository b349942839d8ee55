package sweeps

import (
	"slices"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/session"
)

// Summary tells the sweeps that repeat whether a range of entries is worth reading again.
type Summary struct {
	numbers     fsm.Range
	entries     int
	firstExpiry int64 // 0 means never
	locks       []fsm.Digest
}

// Locks returns the messages of the entries that need a delivery lock.
func (m *Summary) Locks() []fsm.Digest { return m.locks }

func (m *Summary) add(e *session.Entry) {
	m.entries++
	m.firstExpiry = session.Earlier(m.firstExpiry, e.ExpiresUnsent())
	if e.NeedsLock() {
		m.locks = append(m.locks, fsm.MessageOf(e))
	}
}

// summaryAt returns the summary that has the number from, or nil. It narrows through to the end of
// that summary, or to the start of the next one.
func (s *Set) summaryAt(from, through uint64) (*Summary, uint64) {
	i, _ := slices.BinarySearchFunc(s.summaries, from, func(m Summary, seq uint64) int {
		if m.numbers.Through < seq {
			return -1
		}
		return 1
	})
	if i == len(s.summaries) {
		return nil, through
	}
	m := &s.summaries[i]
	if m.numbers.Has(from) {
		return m, min(through, m.numbers.Through)
	}
	return nil, min(through, m.numbers.From-1)
}

// remember replaces the summaries that overlap a new one, and forgets those before the paged range.
// A page without entries gets none, so that it is read again and the range can narrow.
func (s *Set) remember(m Summary, paged *session.Paged) {
	s.summaries = slices.DeleteFunc(s.summaries, func(old Summary) bool {
		return paged == nil || old.numbers.Through < paged.From ||
			old.numbers.From <= m.numbers.Through && m.numbers.From <= old.numbers.Through
	})
	if m.entries == 0 {
		return
	}
	at := 0
	for at < len(s.summaries) && s.summaries[at].numbers.Through < m.numbers.From {
		at++
	}
	if at > 0 {
		if last := &s.summaries[at-1]; last.numbers.Through+1 == m.numbers.From &&
			last.entries+m.entries <= PageLen/4 {
			last.numbers.Through = m.numbers.Through
			last.entries += m.entries
			last.firstExpiry = session.Earlier(last.firstExpiry, m.firstExpiry)
			last.locks = append(last.locks, m.locks...)
			return
		}
	}
	s.summaries = slices.Insert(s.summaries, at, m)
}
