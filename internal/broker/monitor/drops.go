package monitor

import (
	"context"
	"strings"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// DropsConfig has those whom Drops tells.
type DropsConfig struct {
	Counters *metrics.Counters
	Log      *DropLog
	Own      *backpressure.SystemSettings // for the cause of a drop
	Tracer   *Tracer
	// HistoryOf returns nil for a client without a session on this node.
	HistoryOf func(clientID string) *LiveHistory
	// Writer returns nil if there is no Storage.
	Writer func() *kv.Writer

	Observers []func(metrics.DroppedEvent)
	Wants     func(metrics.DroppedEvent) bool // set with Observers
	Guard     *guard.Hooks
}

// mostEvents is how many drops may wait for the observers. Further ones are only counted.
const mostEvents = 1 << 16

// Drops belongs to one broker. Its methods may be called concurrently. Those that report never
// block, and their callers may hold a session's lock. They copy the names that they keep, so an
// event may refer to a read buffer.
type Drops struct {
	cfg    DropsConfig
	events chan metrics.DroppedEvent // nil without observers
}

// NewDrops returns Drops whose observers are called after Start.
func NewDrops(cfg DropsConfig) *Drops {
	r := &Drops{cfg: cfg}
	if len(cfg.Observers) > 0 {
		r.events = make(chan metrics.DroppedEvent, mostEvents)
	}
	return r
}

// Log returns what the log and the status say about drops.
func (r *Drops) Log() *DropLog { return r.cfg.Log }

// Drop reports a dropped message.
func (r *Drops) Drop(e metrics.DroppedEvent) {
	r.DropFor(CauseOfDrop(&e, r.cfg.Own), e.QoS > 0, e)
}

// Refuse is Drop for a message whose publisher gets an error, and so still has it.
func (r *Drops) Refuse(e metrics.DroppedEvent) {
	r.Drop(e)
	r.cfg.Counters.CountRefusal(e.Reason)
}

// RefuseFor is Refuse for a caller that knows the cause.
func (r *Drops) RefuseFor(why limits.Cause, e metrics.DroppedEvent) {
	r.DropFor(why, false, e)
	r.cfg.Counters.CountRefusal(e.Reason)
}

// DropFor is Drop for a caller that knows the cause, which may be zero. acknowledged says that the
// publisher takes the message for delivered.
func (r *Drops) DropFor(why limits.Cause, acknowledged bool, e metrics.DroppedEvent) {
	cfg := &r.cfg
	cfg.Counters.CountDropped(e.Reason)
	cfg.Log.Add(&e, why, acknowledged)
	if cfg.Tracer.On() {
		cfg.Tracer.Add(&TraceEvent{
			Kind: TraceDropped, ClientID: e.ClientID, Topic: e.TopicName, QoS: e.QoS,
			Reason: string(e.Reason),
		})
	}
	if e.ClientID != "" && e.Reason != metrics.DropSessionEnded {
		if h := cfg.HistoryOf(e.ClientID); h != nil {
			h.addDrop(string(e.Reason), e.TopicName)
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
	e.ClientID, e.TopicName = strings.Clone(e.ClientID), strings.Clone(e.TopicName)
	select {
	case r.events <- e:
	default:
		cfg.Counters.EventsLost.Add(1)
	}
}

// Count counts drops that are too many to be reported one by one.
func (r *Drops) Count(reason metrics.DropReason, n uint64) {
	r.cfg.Counters.AddDropped(reason, n)
	if r.events != nil {
		r.cfg.Counters.EventsLost.Add(n)
	}
}

// Start uses spawn for the goroutines that write the log and call the observers, until life ends.
func (r *Drops) Start(life context.Context, spawn func(func())) {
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
func (r *Drops) Finish() {
	for range len(r.events) {
		r.observe(<-r.events)
	}
}

func (r *Drops) observe(e metrics.DroppedEvent) {
	for _, observe := range r.cfg.Observers {
		r.cfg.Guard.Call(func() { observe(e) })
	}
}
