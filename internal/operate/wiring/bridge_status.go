package wiring

import (
	"cmp"
	"math"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/operate/reshape"
)

// BridgeState is the internal form of shoal.BridgeState.
type BridgeState string

// The values of State.
const (
	BridgeWaiting BridgeState = "waiting"
	BridgeStandby BridgeState = "standby"
	BridgeRunning BridgeState = "running"
	BridgeFailed  BridgeState = "failed"
	BridgeStopped BridgeState = "stopped"
)

// BridgeStatus is the internal form of shoal.BridgeStatus.
type BridgeStatus struct {
	Name                         string
	State                        BridgeState
	Since                        time.Time
	Err                          error
	Restarts                     uint64
	Queued, QueuedBytes          int
	OldestAge                    time.Duration
	Delivered, Published, Failed uint64
	Lag                          int64
	Duplicates                   uint64
	Problem                      string
	ProblemSince                 time.Time
	SetAside                     uint64
	DeadLetters, DeadLetterBytes int
	Queues                       []engine.BridgeQueueStatus
}

// Statuses describes the bridges, in the order in which they were added.
func (bs *Bridges) Statuses() []BridgeStatus {
	hosts := bs.all()
	list := make([]BridgeStatus, 0, len(hosts))
	for _, h := range hosts {
		list = append(list, h.report())
	}
	return list
}

// Describe is Statuses for other nodes, and for the dashboard. Its texts have no secrets.
func (bs *Bridges) Describe() (list []inventory.Bridge) {
	for _, h := range bs.all() {
		s := h.report()
		warning, at := inventory.LastWarning(h.log)
		problem := redact.Text(redact.For(h.log.Handler(), s.Problem))
		line := strings.Join(strings.Fields(problem), " ")
		list = append(list, inventory.Bridge{
			Name: s.Name, State: string(s.State), Since: s.Since, Restarts: s.Restarts,
			Queued: s.Queued, QueuedBytes: s.QueuedBytes, Delivered: s.Delivered,
			Published: s.Published, Failed: s.Failed, LastError: warning, LastErrorAt: at,
			Problem: line, ProblemSince: s.ProblemSince, OldestAge: s.OldestAge,
			SetAside: s.SetAside, DeadLetters: s.DeadLetters, DeadLetterBytes: s.DeadLetterBytes,
			Duplicates: s.Duplicates, Queues: reshape.To[[]inventory.BridgeQueue](s.Queues),
		})
	}
	return list
}

// addTo adds the names and the filters of the bridges to the description of a node.
func (bs *Bridges) addTo(w *inspect.Wiring) {
	for _, h := range bs.all() {
		name := "the bridge " + h.name
		w.Others = append(w.Others, name)
		if filters, isKnown := h.filters.all(); isKnown {
			w.Filters[name] = filters
		}
	}
}

// SetLag reports how many messages wait for the bridge in the other system.
func (h *BridgeHost) SetLag(messages int64) { h.lag.Store(messages) }

// CountDuplicates counts messages that the other system had already.
func (h *BridgeHost) CountDuplicates(messages uint64) { h.duplicates.Add(messages) }

// SetProblem reports why the bridge cannot deliver at present, or with nil that it can again.
func (h *BridgeHost) SetProblem(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.reported.set(err)
}

// problem is a reason why a bridge does not deliver, with the time since which there has been one.
type problem struct {
	text  string
	since time.Time
}

func (p *problem) set(err error) {
	if err == nil {
		*p = problem{}
		return
	}
	if p.text == "" {
		p.since = time.Now()
	}
	p.text = deadletters.Shorten(err.Error())
}

// lastingFailure returns the error of Run until the bridge has recovered from it. A bridge that
// fails again and again is running for a moment each time. The caller holds h.mu.
func (h *BridgeHost) lastingFailure() problem {
	if h.state != BridgeFailed && time.Since(h.since) >= longestRestart ||
		h.sub != nil && h.sub.Delivered() > 0 {
		h.failure = problem{}
	}
	return h.failure
}

func (h *BridgeHost) setFailure(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.failure = h.lastingFailure()
	h.failure.set(err)
}

// holdSubscription replaces the subscription of the bridge, and closes the one before. sub may be
// nil.
func (h *BridgeHost) holdSubscription(sub *inproc.Subscription, store *deadletters.Store) {
	h.mu.Lock()
	old, oldStore := h.sub, h.store
	h.failure = h.lastingFailure()
	h.sub = sub
	h.store = store
	h.reported = problem{}
	h.mu.Unlock()
	if old != nil {
		_ = old.Close() // cannot fail
		h.delivered.Add(old.Delivered())
		oldStore.Stop()
	}
}

// enter changes the state and tells the observers.
func (h *BridgeHost) enter(state BridgeState, err error) {
	h.mu.Lock()
	changed := h.state != state
	h.state = state
	if changed {
		h.since = time.Now()
	}
	if err != nil {
		h.err = err
		h.restarts++
	}
	h.mu.Unlock()
	if changed {
		h.set.app.cfg.BridgeChanged(h.name, state, err)
	}
}

func (h *BridgeHost) report() BridgeStatus {
	st := BridgeStatus{Name: h.name, Published: h.published.Load(), Failed: h.failed.Load()}
	st.Lag, st.Duplicates = h.lag.Load(), h.duplicates.Load()
	h.mu.Lock()
	st.State = h.state
	st.Since = h.since
	st.Err = h.err
	st.Restarts = h.restarts
	sub, store := h.sub, h.store
	p := cmp.Or(h.reported, h.lastingFailure())
	h.mu.Unlock()
	if p.text == "" && store != nil {
		p.text, p.since = store.Problem()
	}
	st.Delivered, st.SetAside = h.delivered.Load(), h.setAside.Load()
	letters := deadletters.SessionID(h.name)
	st.DeadLetters, st.DeadLetterBytes = h.b.QueueSize(letters)
	if sub != nil {
		st.Delivered += sub.Delivered()
	}
	st.Queues = h.Queues()
	for _, q := range st.Queues {
		st.Queued += q.Queued
		st.QueuedBytes += q.QueuedBytes
		st.OldestAge = max(st.OldestAge, q.OldestAge)
	}
	if p.text == "" && sub != nil {
		p = h.observedProblem(&st, time.Unix(0, sub.DeliveredAt()))
	}
	st.Problem, st.ProblemSince = p.text, p.since
	return st
}

// observedProblem returns the problem that the broker sees in an active bridge that reports none,
// for example because it hangs. deliveredAt is when it has last delivered a message.
func (h *BridgeHost) observedProblem(st *BridgeStatus, deliveredAt time.Time) (p problem) {
	now := time.Now()
	idle := min(st.OldestAge, now.Sub(st.Since), h.b.Now().Sub(deliveredAt),
		now.Sub(h.letters.Last()))
	if idle >= metrics.StallTime {
		p = problem{"it has stopped delivering", now.Add(-idle)}
		if warning, at := inventory.LastWarning(h.log); !at.Before(p.since) {
			p.text += "; its last warning: " + warning
		}
		return p
	}
	kept := st.DeadLetters
	if h.spread.Load() {
		kept = math.MaxInt // its letters may be on another node
	}
	p.text, p.since = h.letters.Problem(now, st.Delivered, kept)
	return p
}
