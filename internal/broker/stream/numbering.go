package stream

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// The entries of a history have the numbers of their queue, which follow one another without a gap.
// But a number can be used again, after the store has lost the end of the queue, or the whole. So
// readers get positions instead.
//
// Each time that a history comes to a node, a new run of positions starts at the time of the clock,
// in microseconds. No stream takes a million messages a second, so a run never reaches the next
// one, whatever has become of its messages. These numbers also fit into a double, as JSON needs.

// numbering maps the numbers of a history to positions, and says which of them are gone. It never
// changes.
type numbering struct {
	runs []run // in order; the last one has no end yet
	// began is the first position of the history. Lower ones are those of an earlier history.
	began uint64
	// trimmed is the last number that the keeper has removed. A reader has missed messages if it is
	// at the position missed, or before. That does not count messages that had expired.
	trimmed, missed uint64
	// Up to the number sparse, entries may be missing because they have expired, as at format level
	// 8.
	sparse uint64
}

// run is the numbers from first through last, whose positions start at position.
type run struct{ first, last, position uint64 }

const (
	noEnd = math.MaxInt64
	// maxRuns limits the size of a numbering. Beyond it, the messages of the oldest runs are
	// removed.
	maxRuns = 4096
)

// lastServed is the greatest position that a reader has got from this process. A run starts after
// it even if the clock stands still, as it does in virtual time.
var lastServed atomic.Uint64

// newNumbering returns the numbering of a history whose first entry has a number.
func newNumbering(first, now uint64) *numbering {
	return &numbering{runs: []run{{first, noEnd, now}}, began: now, trimmed: first - 1}
}

// numberingOfLevel8 returns a numbering in which each position is the number of its entry.
func numberingOfLevel8(first uint64) *numbering {
	return &numbering{
		runs: []run{{1, noEnd, 1}}, trimmed: first - 1, missed: first - 1, sparse: noEnd,
	}
}

// withRun returns a numbering whose last run ends with the number last, and is followed by one that
// starts with the number next.
func (n *numbering) withRun(last, next, now uint64) *numbering {
	after := *n
	after.runs = slices.Clone(n.runs)
	ending := &after.runs[len(after.runs)-1]
	ending.last = max(last, ending.first-1)
	if n.sparse == noEnd { // see numberingOfLevel8
		after.sparse = ending.last
	}
	if end := ending.positionOf(ending.last); now <= end+1 {
		const margin = 1 << 30 // the clock is behind, and the store may have lost the end
		now = end + margin
	}
	if ending.last < ending.first && len(after.runs) > 1 { // no reader has got its position
		after.runs = after.runs[:len(after.runs)-1]
	}
	after.runs = append(after.runs, run{next, noEnd, now})
	return &after
}

// withTrimmed returns the numbering after the entries up to a number are removed. lastMissed is the
// last of them that a reader would have got, or 0.
func (n *numbering) withTrimmed(through, lastMissed uint64) *numbering {
	after := *n
	after.trimmed = through
	if lastMissed != 0 {
		after.missed = max(n.missed, n.positionAfter(lastMissed)-1)
	}
	for len(after.runs) > 1 && after.runs[1].first <= through {
		after.runs = after.runs[1:]
	}
	return &after
}

// excess returns the last number of the runs beyond maxRuns, or 0.
func (n *numbering) excess() uint64 {
	if len(n.runs) <= maxRuns {
		return 0
	}
	return n.runs[len(n.runs)-maxRuns].first
}

func (r *run) positionOf(number uint64) uint64 { return r.position + number - r.first }

// positionAfter returns the position from which a reader goes on that has read all entries up to a
// number. One less is the position of that entry.
func (n *numbering) positionAfter(number uint64) uint64 {
	i := sort.Search(len(n.runs), func(i int) bool { return n.runs[i].first > number })
	if i == 0 {
		return n.runs[0].position
	}
	r := &n.runs[i-1]
	return r.positionOf(min(number, r.last)) + 1
}

// numberOf returns the number from which a reader at a position goes on, and whether it has missed
// messages before that. Position 1 is before the first message of any history.
func (n *numbering) numberOf(position uint64) (number uint64, hasMissed bool) {
	hasMissed = position <= n.missed || 1 < position && position < n.began
	i := sort.Search(len(n.runs), func(i int) bool { return n.runs[i].position > position })
	if i == 0 {
		return n.runs[0].first, hasMissed
	}
	r := &n.runs[i-1]
	number = r.first + position - r.position
	if number <= r.last || i == len(n.runs) {
		return number, hasMissed
	}
	// Beyond its end, the run has had messages that the store has lost.
	return n.runs[i].first, hasMissed || number > r.last+1
}

// isLost reports whether a span in which the queue has no entries should have some.
func (n *numbering) isLost(missing span) bool {
	if missing.from > n.trimmed+1 { // otherwise the queue was cleared, whatever the level
		missing.from = max(missing.from, n.sparse+1)
	}
	missing.from = max(missing.from, n.trimmed+1)
	return slices.ContainsFunc(n.runs, func(r run) bool {
		return max(r.first, missing.from) <= min(r.last, missing.through)
	})
}

func (n *numbering) encode() []byte {
	b := record.New()
	for _, number := range []uint64{n.began, n.trimmed, n.missed, n.sparse, uint64(len(n.runs))} {
		b = codec.AppendUint(b, number)
	}
	for _, r := range n.runs {
		b = codec.AppendUint(b, r.first)
		b = codec.AppendUint(b, r.last)
		b = codec.AppendUint(b, r.position)
	}
	return b
}

func decodeNumbering(data []byte) (*numbering, error) {
	in, err := record.Open(data)
	if err != nil {
		return nil, err
	}
	n := &numbering{began: in.Uint(), trimmed: in.Uint(), missed: in.Uint(), sparse: in.Uint()}
	for range in.Count() {
		n.runs = append(n.runs, run{in.Uint(), in.Uint(), in.Uint()})
	}
	if len(n.runs) == 0 {
		in.Fail()
	}
	return n, in.Err()
}

// numbering returns the numbering of the history. The first call starts a run, and stores that.
func (h *history) numbering(ctx context.Context) (*numbering, error) {
	if n := h.numbers.Load(); n != nil {
		return n, nil
	}
	if err := h.opening.take(ctx); err != nil {
		return nil, err
	}
	defer h.opening.end()
	if n := h.numbers.Load(); n != nil {
		return n, nil
	}
	n, known, err := h.beginRun()
	if err == nil {
		err = errors.Join(h.store(n, known), h.queue.AwaitStored(ctx))
	}
	if err != nil {
		return nil, err
	}
	h.numbers.Store(n)
	return n, nil
}

// beginRun returns the first numbering on this node. known is a number that has been used.
func (h *history) beginRun() (_ *numbering, known uint64, _ error) {
	state, _ := h.queue.State()
	now := uint64(h.b.Clock().Wall() / 1000) //nolint:gosec // after 1970
	now = max(now, lastServed.Load()+2)
	stored := h.queue.Numbering()
	switch {
	case stored == nil && state.Opening.Last == 0:
		return newNumbering(state.First, now), 0, nil
	case stored == nil: // format level 8 has stored the history
		return numberingOfLevel8(state.First).withRun(state.Last, state.Last+1, now), 0, nil
	}
	n, err := decodeNumbering(stored.Data)
	if err != nil {
		return nil, 0, fmt.Errorf("the positions of the stream cannot be read: %w", err)
	}
	known = max(state.Opening.Kept, stored.Position)
	if state.Opening.IsNumbered { // another run would give the messages since then new positions
		return n, known, nil
	}
	next := max(state.Opening.Last+1, n.runs[len(n.runs)-1].first)
	return n.withRun(known, next, now), known, nil
}

// store has a numbering stored with the next commit, together with a number that has been used.
func (h *history) store(n *numbering, known uint64) error {
	c := &core.Cursor{Position: max(known, n.trimmed, h.stored.Load()), Data: n.encode()}
	return h.queue.PutNumbering(h.opened, c)
}
