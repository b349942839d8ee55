package wiring

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// A consumer in the application that is slow, or that has stopped without an error, reports nothing
// itself. So the status names each whose messages have waited for metrics.StallTime, long before
// its queue is full.

// describeBacklogs adds a warning for each such consumer on this node.
func (p *Application) describeBacklogs(w *inspect.Wiring) {
	where := onNode(p.b)
	for _, q := range p.b.NamedQueues() {
		if q.Open && q.OldestAge >= metrics.StallTime && !p.Consumers.Get(q.Name).Hangs() {
			w.Warnings = append(w.Warnings, behind("the subscription "+q.Name+where, q.Messages, q.OldestAge))
		}
	}
	for _, st := range p.Bridges.Statuses() {
		// The status has a lasting problem already. One that comes and goes may never be shown.
		hasProblem := st.Problem != "" && time.Since(st.ProblemSince) >= metrics.StallTime
		if !hasProblem && st.OldestAge >= metrics.StallTime {
			w.Warnings = append(w.Warnings, behind("the bridge "+st.Name+where, st.Queued, st.OldestAge))
		}
	}
	delayed := p.b.Tenants().Delayed()
	if delayed != nil && delayed.Overdue() >= metrics.StallTime {
		// All nodes know this. The text has no number, so that the status shows it once.
		w.Warnings = append(w.Warnings, "delayed messages are overdue, because they are refused or "+
			"too many are due: the log has the reason, and shoalctl delayed lists them")
	}
}

func behind(who string, messages int, age time.Duration) string {
	return fmt.Sprintf("%s has been behind for %v, and %d messages wait for it: check whether it "+
		"hangs, or make it faster", who, age.Round(time.Second), messages)
}

// Subscriptions has the results of shoal.Broker.Subscribe that are not closed, for the status.
type Subscriptions struct {
	mu      sync.Mutex
	named   map[string]namedSubscription
	unnamed map[*engine.LocalSubscription][]string // with their filters
}

type namedSubscription struct {
	sub     any
	filters []string
}

// Add adds an *inproc.Subscription, or an *engine.LocalSubscription without a name. It replaces a
// subscription with the same name, because one that has ended by itself may never be closed.
func (o *Subscriptions) Add(sub any, name string, filters []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.named == nil {
		o.named = make(map[string]namedSubscription)
		o.unnamed = make(map[*engine.LocalSubscription][]string)
	}
	if unnamed, ok := sub.(*engine.LocalSubscription); ok {
		o.unnamed[unnamed] = slices.Clone(filters)
	} else {
		o.named[name] = namedSubscription{sub, slices.Clone(filters)}
	}
}

// Remove undoes Add.
func (o *Subscriptions) Remove(sub any, name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if unnamed, ok := sub.(*engine.LocalSubscription); ok {
		delete(o.unnamed, unnamed)
	} else if o.named[name].sub == sub {
		delete(o.named, name)
	}
}

// maxOpenDescribed limits the subscriptions that the status names for one reason.
const maxOpenDescribed = 10

// describe adds the subscriptions that may have forgotten the tenants, and those without a Name
// that are behind. where names this node.
func (o *Subscriptions) describe(w *inspect.Wiring, where string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var slow []string
	missing := make(map[string][]string)
	for name, open := range o.named {
		if inventory.MissesTenants(open.filters) != "" {
			missing["the subscription "+name] = open.filters
		}
	}
	for sub, filters := range o.unnamed {
		who := fmt.Sprintf("the subscription to %.200q", strings.Join(filters, ", "))
		if messages, age := sub.Backlog(); messages > 0 && age >= metrics.StallTime {
			slow = append(slow, behind(who+where, messages, age))
		}
		if inventory.MissesTenants(filters) != "" {
			missing[who] = filters
		}
	}
	slices.Sort(slow)
	w.Warnings = append(w.Warnings, slow[:min(len(slow), maxOpenDescribed)]...)
	names := slices.Sorted(maps.Keys(missing))
	for _, who := range names[:min(len(names), maxOpenDescribed)] {
		w.Passing[who] = missing[who]
	}
}
