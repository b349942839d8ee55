// Package drops tells everybody of a message that was dropped or refused: the metrics, the log and
// the status, the history of its session, traces, and the observers of the program.
//
// # A new reason
//
//	its name            base/metrics/drop.go; message.go and adapt_test.go in the root
//	a refused PUBLISH   return it from limits.Set.CheckPublish, and predict it in Set.Preview
//	any other drop      call Reporter.Drop or Refuse, and predict it in inspect/explain_delivery.go
//	a warning           health/drops.go
//	the status          health/cause.go
//	an alert            alarmingDrops in package admin, and examples/deploy/monitoring/alerts.yml
package drops

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/trace"
	"github.com/shoalmq/shoal/internal/broker/view"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Config has those whom a Reporter tells.
type Config struct {
	Counters *metrics.Counters
	Log      *health.Drops
	Own      *ownqueue.Settings // for the cause of a drop
	Tracer   *trace.Tracer
	// HistoryOf returns nil for a client without a session on this node.
	HistoryOf func(clientID string) *view.LiveHistory
	// Writer returns nil if there is no Storage.
	Writer func() *kv.Writer

	Observers []func(metrics.DroppedEvent)
	Wants     func(metrics.DroppedEvent) bool // set with Observers
	Guard     *guard.Hooks
}

// mostEvents is how many drops may wait for the observers. Further ones are only counted.
const mostEvents = 1 << 16

// Reporter belongs to one broker. Its methods may be called concurrently. Those that report never
// block, and their callers may hold a session's lock.
type Reporter struct {
	cfg    Config
	events chan metrics.DroppedEvent // nil without observers
}

// New returns a Reporter, whose observers are called after Start.
func New(cfg Config) *Reporter {
	r := &Reporter{cfg: cfg}
	if len(cfg.Observers) > 0 {
		r.events = make(chan metrics.DroppedEvent, mostEvents)
	}
	return r
}

// Log returns what the log and the status say about drops.
func (r *Reporter) Log() *health.Drops { return r.cfg.Log }

// Drop reports a dropped message.
func (r *Reporter) Drop(e metrics.DroppedEvent) {
	r.DropFor(health.OfDrop(&e, r.cfg.Own), e.QoS > 0, e)
}

// Refuse is Drop for a message whose publisher gets an error, and so still has it.
func (r *Reporter) Refuse(e metrics.DroppedEvent) {
	r.Drop(e)
	r.cfg.Counters.CountRefusal(e.Reason)
}

// RefuseFor is Refuse for a caller that knows the cause.
func (r *Reporter) RefuseFor(why health.Cause, e metrics.DroppedEvent) {
	r.DropFor(why, false, e)
	r.cfg.Counters.CountRefusal(e.Reason)
}

// DropFor is Drop for a caller that knows the cause, which may be zero. acknowledged says that the
// publisher takes the message for delivered.
func (r *Reporter) DropFor(why health.Cause, acknowledged bool, e metrics.DroppedEvent) {
	cfg := &r.cfg
	cfg.Counters.CountDropped(e.Reason)
	cfg.Log.Add(&e, why, acknowledged)
	if cfg.Tracer.On() {
		cfg.Tracer.Add(&trace.Event{
			Kind: trace.Dropped, ClientID: e.ClientID, Topic: e.TopicName, QoS: e.QoS,
			Reason: string(e.Reason),
		})
	}
	if e.ClientID != "" && e.Reason != metrics.DropSessionEnded {
		if h := cfg.HistoryOf(e.ClientID); h != nil {
			h.AddDrop(string(e.Reason), e.TopicName)
		}
	}
	if e.Reason == metrics.DropStoreAway {
		if w := cfg.Writer(); w != nil {
			w.CountRefused()
		}
	}
	if r.events == nil || !cfg.Wants(e) {
		return
	}
	select {
	case r.events <- e:
	default:
		cfg.Counters.EventsLost.Add(1)
	}
}

// Count counts drops that are too many to be reported one by one.
func (r *Reporter) Count(reason metrics.DropReason, n uint64) {
	r.cfg.Counters.AddDropped(reason, n)
	if r.events != nil {
		r.cfg.Counters.EventsLost.Add(n)
	}
}

// Start uses spawn for the goroutines that write the log and call the observers, until life ends.
func (r *Reporter) Start(life context.Context, spawn func(func())) {
	spawn(func() { r.cfg.Log.Run(life) })
	if r.events == nil {
		return
	}
	spawn(func() {
		for {
			select {
			case e := <-r.events:
				r.observe(e)
			case <-life.Done():
				return
			}
		}
	})
}

// Finish gives the observers the drops that are left when the goroutines of Start have ended.
func (r *Reporter) Finish() {
	for range len(r.events) {
		r.observe(<-r.events)
	}
}

func (r *Reporter) observe(e metrics.DroppedEvent) {
	for _, observe := range r.cfg.Observers {
		r.cfg.Guard.Call(func() { observe(e) })
	}
}
