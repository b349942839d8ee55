package deadletters

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Selection selects the letters that match all of its fields that are set.
type Selection struct {
	IDs    []uint64 // sorted
	Reason string   // the whole reason, or its Kind
	Rule   string
}

func (s *Selection) has(l *Letter) bool {
	_, listed := slices.BinarySearch(s.IDs, l.ID)
	return (listed || len(s.IDs) == 0) && (s.Rule == "" || s.Rule == l.Rule) &&
		(s.Reason == "" || s.Reason == l.Reason || s.Reason == l.Kind())
}

// span is the letters whose IDs are greater than after, up to through.
type span struct{ after, through uint64 }

// Queue has the letters of a bridge, on the owner node of their session.
type Queue struct {
	b      *engine.Broker
	stored *engine.SystemQueue
}

// Open returns the letters of a bridge. The errors are those of engine.Broker.OwnedSession.
func Open(ctx context.Context, b *engine.Broker, bridge string) (*Queue, error) {
	stored, err := b.OpenQueue(ctx, SessionID(bridge))
	if err != nil {
		return nil, err
	}
	return &Queue{b, stored}, nil
}

// Drops returns the letters that were dropped while the session has been on this node.
func (q *Queue) Drops() []monitor.DropCount { return q.stored.Drops() }

// spanOf returns the part of the queue in which the letters of a selection are at present.
func (q *Queue) spanOf(s *Selection) span {
	all := span{0, q.stored.LastNumber()}
	if n := len(s.IDs); n > 0 {
		return span{max(s.IDs[0], 1) - 1, min(s.IDs[n-1], all.through)}
	}
	return all
}

// each calls fn for the letters of a span, in order, until it returns false. fn is called with the
// session's lock held.
func (q *Queue) each(ctx context.Context, within span, fn func(*Letter) bool) error {
	if within.after >= within.through {
		return nil
	}
	now := q.b.Nano()
	return q.stored.Each(ctx, within.after, func(id uint64, m *core.Message) bool {
		if id > within.through {
			return false
		}
		l := decode(id, m.Payload)
		return l == nil || m.Expired(now) || fn(l)
	})
}

// Each calls fn for the letters after an ID that may be among a selection, in order, until it
// returns false. fn is called with the session's lock held.
func (q *Queue) Each(ctx context.Context, s *Selection, after uint64,
	fn func(l *Letter, selected bool) bool,
) error {
	within := q.spanOf(s)
	within.after = max(within.after, after)
	return q.each(ctx, within, func(l *Letter) bool { return fn(l, s.has(l)) })
}

// Discard removes the letters of a selection, and returns their number when that is stored.
func (q *Queue) Discard(ctx context.Context, s *Selection) (int, error) {
	return q.remove(ctx, s, metrics.DropCleared)
}

// remove removes the letters of a selection. They count as dropped unless reason is "".
func (q *Queue) remove(ctx context.Context, s *Selection, reason metrics.DropReason) (int, error) {
	within := q.spanOf(s)
	return q.stored.Remove(ctx, within.after, within.through, reason,
		func(id uint64, m *core.Message) bool {
			l := decode(id, m.Payload)
			return l != nil && s.has(l)
		})
}

// dropOldest drops the first letters after an ID until they have made space for some bytes. The
// letters that wait for the other system stay, and those are the ones without an expiry. It returns
// the ID up to which no others are left.
func (q *Queue) dropOldest(ctx context.Context, after uint64, bytes int64) (uint64, error) {
	mayDrop := func(_ uint64, m *core.Message) bool { return m.Expires != 0 }
	through := after
	err := q.stored.Each(ctx, after, func(id uint64, m *core.Message) bool {
		through = id
		if mayDrop(id, m) {
			bytes -= int64(m.Cost())
		}
		return bytes > 0
	})
	if err == nil && through > after {
		_, err = q.stored.Remove(ctx, after, through, metrics.DropDeadLettersFull, mayDrop)
	}
	if err != nil {
		return after, err
	}
	return through, nil
}
