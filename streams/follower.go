package streams

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/state/cursor"
)

// follower offers the messages of one history to a handler.
type follower struct {
	feed   *feed
	reader *reader
	filter string // see feed.cursorFilter

	// These belong to the goroutine of the feed.
	cursor *cursor.Cursor // as it was stored last
	cancel context.CancelFunc
	done   chan struct{}

	position  atomic.Uint64 // the first one that is not handled
	offeredAt atomic.Int64  // when the message has arrived that is on offer, or 0
	next      uint64        // the position after that message
	finished  chan struct{}
}

// run returns when ctx ends, the broker stops, or another follower must take its place.
func (fl *follower) run(ctx context.Context, t *feedTurn) {
	defer close(fl.done)
	e := fl.feed.p.engine
	for {
		from := fl.position.Load()
		page, err := fl.reader.resume(ctx, from)
		if err != nil {
			return
		}
		if from == beforeAll && page.Bytes == 0 && !page.Missed && len(page.Messages) == 0 {
			continue
		}
		if from == beforeAll && t.isRestored(ctx, fl) {
			return
		}
		if page.Missed {
			fl.noteMissed(from)
		}
		for _, m := range page.Messages {
			switch until := fl.reader.until(m); {
			case m.Expired(e.Nano()):
			case until != 0 && e.Clock().Wall() >= until:
				if fl.noteMissed(m.Position) {
					fl.reader.counters.gaps.Add(1)
				}
			case !fl.offer(ctx, t.sub, m):
				return
			}
		}
		fl.position.Store(page.Next)
	}
}

func (fl *follower) hasEnded() bool {
	select {
	case <-fl.done:
		return true
	default:
		return false
	}
}

// offer returns when the handler has finished a message, or false when ctx has ended.
func (fl *follower) offer(ctx context.Context, sub *inproc.Subscription, m stream.Message) bool {
	fl.next = m.Position + 1
	fl.offeredAt.Store(m.ArrivedAt())
	defer fl.offeredAt.Store(0)
	stamp := inproc.Stamp{ID: m.ID, Arrived: m.ArrivedAt()}
	sub.Offer(withPosition(m, fl.feed.p.engine.Nano()), stamp, false, fl)
	select {
	case <-fl.finished:
		return true
	case <-ctx.Done():
		return false
	}
}

// Finished implements inproc.Source.
func (fl *follower) Finished(bool) {
	fl.position.Store(fl.next)
	syncx.Notify(fl.finished)
}

// noteMissed tells the status of a gap. It logs one in a second, and reports whether it has.
func (fl *follower) noteMissed(position uint64) (isNew bool) {
	f := fl.feed
	f.mu.Lock()
	isNew = f.missedAt.IsZero() || time.Since(f.missedAt) >= time.Second
	if isNew {
		f.missedAt = time.Now()
	}
	f.mu.Unlock()
	if isNew {
		f.p.engine.Logger().Warn("the handler of a stream has missed messages, which are gone",
			"handler", f.name, "stream", f.stream, "position", position)
	}
	return isNew
}
