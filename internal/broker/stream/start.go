package stream

import (
	"context"
	"slices"
	"time"

	core "github.com/shoalmq/shoal/internal/state/session"
)

// locate returns the position at which a page starts, or 0 for the oldest message. If it has found
// the positions of all messages for the page, it returns these too.
func (h *history) locate(ctx context.Context, r *Request, last uint64,
) (from uint64, known []uint64, err error) {
	switch r.Start.Kind {
	case FromTime:
		from, err = h.locateTime(ctx, int64(r.Start.Number), last) //nolint:gosec // it was an int64
	case FromLast:
		return h.locateLast(ctx, r.Filter, r.Start.Number, last)
	default:
		from = r.Start.Number
		if state, _ := h.queue.State(); from > state.Last+1 {
			err = ErrBeyondEnd
		}
	}
	return from, nil, err
}

// disorder is how much earlier a message may have arrived than one before it in the queue. It has
// then come from another node, or waited for a failover.
const disorder = 10 * time.Second

// locateTime returns the position of the first message that has arrived at a time or later.
func (h *history) locateTime(ctx context.Context, at int64, last uint64) (uint64, error) {
	at = at >> core.ArrivalShift << core.ArrivalShift // as a message has it
	low := h.first()
	for high := last + 1; high-min(low, high) > sampleLen; {
		middle := low + (high-low)/2
		isEarlier := false
		err := h.each(ctx, span{middle, high - 1}, func(_ uint64, m *core.Message) bool {
			isEarlier = m.ArrivedAt() < at-int64(disorder)
			return false
		})
		if err != nil {
			return 0, err
		}
		if isEarlier {
			low = middle
		} else {
			high = middle
		}
	}
	found := last + 1
	err := h.each(ctx, span{low, last}, func(position uint64, m *core.Message) bool {
		if m.ArrivedAt() >= at {
			found = position
			return false
		}
		return true
	})
	return found, err
}

// locateLast is locate for the last n messages that match a filter.
func (h *history) locateLast(ctx context.Context, filter string, n, last uint64,
) (from uint64, known []uint64, err error) {
	from = last + 1
	// The newest entries come first. They are enough for a filter that matches many of them.
	within := span{last - min(last, sampleLen) + 1, last}
	positions, err := h.scanFor(ctx, filter, within)
	isShort := n <= PageLen
	for err == nil {
		positions = positions[uint64(len(positions))-min(n, uint64(len(positions))):]
		n -= uint64(len(positions))
		if len(positions) > 0 {
			from = positions[0]
		}
		if isShort {
			known = slices.Concat(positions, known)
		}
		if n == 0 || within.from <= h.first() {
			break
		}
		positions, within, err = h.index.find(ctx, filter, within.from-1, within.from-1)
	}
	if n > 0 && from <= last {
		from = 0
	}
	return from, known, err
}

// scanFor returns the positions of the messages within a span that match a filter. Those
// that the store has lost may have matched too, so the first of them is among the result.
func (h *history) scanFor(ctx context.Context, filter string, within span,
) (positions []uint64, err error) {
	err = h.eachOrLost(ctx, within, func(position uint64, m *core.Message) bool {
		if m == nil || !h.isOwn(m) && matches(filter, m.TopicName) {
			positions = append(positions, position)
		}
		return true
	})
	return positions, err
}
