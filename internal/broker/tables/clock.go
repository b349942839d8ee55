package tables

import (
	"context"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// request is empty, and its answer is the result of Clock.Needed.
const request = "clock"

const (
	interval      = 250 * time.Millisecond // between two looks at the system clock
	timeout       = time.Second            // for the answer of a node, and for the write
	retryInterval = 3 * time.Second        // after a write that has failed
)

// ClockWatcher keeps the record of package clock: it stores the steady time regularly, and a
// correction when the system clock has been set. In a cluster, most nodes must agree on a
// correction, so that one wrong clock changes nothing.
type ClockWatcher struct {
	b      *engine.Broker
	tables *Service
}

// NewClockWatcher returns the ClockWatcher of a broker that has not been started.
func NewClockWatcher(b *engine.Broker, t *Service) *ClockWatcher {
	if cl := b.Cluster(); cl != nil {
		cl.Handle(request, func(context.Context, string, []byte) ([]byte, error) {
			return codec.AppendUint(nil, uint64(b.Clock().Needed())), nil
		})
	}
	return &ClockWatcher{b, t}
}

// Run keeps the record up to date until ctx ends.
func (w *ClockWatcher) Run(ctx context.Context) {
	if cl := w.b.Cluster(); cl != nil && cl.AwaitServing(ctx) != nil {
		return
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	var retryAt time.Time
	for {
		w.correct(ctx)
		isDue := w.b.Clock().IsStale(w.refreshAge()) && time.Now().After(retryAt)
		if isDue && w.refresh(ctx) != nil {
			retryAt = time.Now().Add(retryInterval) // the status shows a store that fails
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
	}
}

// refreshAge returns the age at which this node replaces the record. One node is a little earlier
// than clock.Refresh demands, so that the others need not write too.
func (w *ClockWatcher) refreshAge() time.Duration {
	if cl := w.b.Cluster(); cl != nil && slices.Index(cl.State().Members(), cl.Name()) != 0 {
		return clock.Refresh
	}
	return clock.Refresh - 2*interval
}

// Finish stores the record a last time, before the broker shuts down.
func (w *ClockWatcher) Finish(ctx context.Context) {
	w.correct(ctx) // the clock may have been set just now
	if w.b.Cluster() == nil {
		_ = w.refresh(ctx) // the record before it will do
	}
}

// refresh stores the present time, if anything outlives this process.
func (w *ClockWatcher) refresh(ctx context.Context) error {
	isStored := w.b.Cluster() != nil || w.b.StoreWriter(kv.SpaceTables) != nil
	if !isStored || !w.mayStore() {
		return nil
	}
	return w.store(ctx, w.b.Clock().Correction())
}

// correct stores a correction if one is needed. If that fails, the status shows the difference.
func (w *ClockWatcher) correct(ctx context.Context) {
	c := w.b.Clock()
	skew := c.Skew()
	if skew == 0 || !w.mayStore() {
		return
	}
	needed := c.Needed()
	if !w.mostAgree(ctx, needed) {
		return
	}
	if err := w.store(ctx, needed); err == nil {
		w.b.Logger().Info("the system clock has been set; nothing expires earlier or later for that",
			"by", skew.Round(time.Second))
	}
}

// mayStore reports whether the broker may store a record. A node that does not serve may still have
// a time of its own instead of the common one.
func (w *ClockWatcher) mayStore() bool {
	cl := w.b.Cluster()
	return w.b.Running() == nil && (cl == nil || cl.Serving())
}

func (w *ClockWatcher) store(ctx context.Context, correction int64) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	record := w.b.Clock().Encode(correction)
	change := table.Change{Key: clock.Key, Value: record, Version: table.AnyVersion}
	_, err := w.tables.Write(ctx, clock.Table, []table.Change{change})
	return err
}

// mostAgree reports whether the system clocks of most nodes need the same correction.
func (w *ClockWatcher) mostAgree(ctx context.Context, needed int64) bool {
	cl := w.b.Cluster()
	if cl == nil {
		return true
	}
	members := cl.State().Members()
	agreeing := 0
	for _, node := range members {
		limited, cancel := context.WithTimeout(ctx, timeout)
		answer, err := cl.Ask(limited, node, request, nil)
		cancel()
		theirs := int64(codec.NewReader(answer).Uint())
		// With the whole Tolerance, two nodes could each have the vote of a third between them.
		if err == nil && time.Duration(theirs-needed).Abs() < clock.Tolerance/2 {
			agreeing++
		}
	}
	return 2*agreeing > len(members)
}
