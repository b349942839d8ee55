package streams

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/stream"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// follower offers the messages of one history to a handler.
type follower struct {
	feed   *feed
	reader *reader
	filter string // see feed.cursorFilter
	// offering counts the followers of this turn that have offers.
	offering *atomic.Int32

	// These belong to the goroutine of the feed.
	cursor *core.Cursor // as it was stored last
	cancel context.CancelFunc
	done   chan struct{}

	finished chan struct{} // has one element if offers may have become shorter

	mu     sync.Mutex
	next   uint64   // the position from which the follower reads on; only run changes it
	offers []*offer // from the oldest that is not handled
	bytes  int      // of offers
}

// offer is a message that a follower has given to the handler. It implements inproc.Source.
type offer struct {
	fl         *follower
	from       uint64 // the position from which the message is read again
	arrived    int64
	bytes      int
	isFinished bool // guarded by fl.mu
}

// run returns when ctx ends, the broker stops, or another follower must take its place.
func (fl *follower) run(ctx context.Context, t *feedTurn) {
	defer close(fl.done)
	defer fl.drain(ctx)
	e := fl.feed.p.engine
	for {
		from := fl.next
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
		fl.mu.Lock()
		fl.next = page.Next
		fl.mu.Unlock()
	}
}

func (fl *follower) hasEnded() bool { return syncx.IsClosed(fl.done) }

// position returns where the handler goes on after a restart.
func (fl *follower) position() uint64 {
	fl.mu.Lock()
	defer fl.mu.Unlock()
	if len(fl.offers) > 0 {
		return fl.offers[0].from
	}
	return fl.next
}

// oldestArrival returns when the oldest message has arrived that is on offer, or 0.
func (fl *follower) oldestArrival() int64 {
	fl.mu.Lock()
	defer fl.mu.Unlock()
	if len(fl.offers) > 0 {
		return fl.offers[0].arrived
	}
	return 0
}

// offer gives the handler a message. It returns when there is space for the next one, or false when
// ctx has ended.
func (fl *follower) offer(ctx context.Context, sub *inproc.Subscription, m stream.Message) bool {
	o := &offer{fl: fl, from: fl.next, arrived: m.ArrivedAt(), bytes: m.Cost()}
	fl.mu.Lock()
	if len(fl.offers) == 0 {
		fl.offering.Add(1)
	}
	fl.offers = append(fl.offers, o)
	fl.bytes += o.bytes
	fl.next = m.Position + 1
	fl.mu.Unlock()
	sub.Offer(withPosition(m, fl.feed.p.engine.Nano()), inproc.StampOf(m.Message), false, o)
	return fl.await(ctx, func() bool {
		shares := max(1, int(fl.offering.Load()))
		most := max(1, fl.feed.window/shares)
		return len(fl.offers) < most && fl.bytes < inproc.WindowBytes/shares
	})
}

// drain waits for the messages on offer, so that the next follower does not offer them again.
func (fl *follower) drain(ctx context.Context) {
	fl.await(ctx, func() bool { return len(fl.offers) == 0 })
}

// await returns true when a condition holds, which it checks under fl.mu, or false when ctx ends.
func (fl *follower) await(ctx context.Context, holds func() bool) bool {
	for ctx.Err() == nil {
		fl.mu.Lock()
		ok := holds()
		fl.mu.Unlock()
		if ok {
			return true
		}
		select {
		case <-fl.finished:
		case <-ctx.Done():
		}
	}
	return false
}

// Finished implements inproc.Source.
func (o *offer) Finished(bool) {
	fl := o.fl
	fl.mu.Lock()
	defer fl.mu.Unlock()
	o.isFinished = true
	for len(fl.offers) > 0 && fl.offers[0].isFinished {
		fl.bytes -= fl.offers[0].bytes
		fl.offers[0] = nil
		fl.offers = fl.offers[1:]
	}
	if len(fl.offers) == 0 {
		fl.offering.Add(-1)
	}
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
