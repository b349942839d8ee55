package inspect

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/packets"
)

// The node that was asked polls each node for its events, itself included. A poll starts the
// Recorder if the node has none, so a node that joins or restarts takes part from then on.

const (
	defaultDuration = time.Minute
	maxDuration     = time.Hour
	defaultEvents   = 10_000
	maxEvents       = 1_000_000

	// pollWait is how long a node keeps a poll while it has no events. A trace ends that much later
	// than it is told to.
	pollWait = 100 * time.Millisecond
	// pollPause lets events accumulate between two polls, and retryPause follows one that failed.
	pollPause  = 5 * time.Millisecond
	retryPause = 250 * time.Millisecond
	// unreadBytes is the memory for events that the caller has not read.
	unreadBytes = 32 << 20
)

type pollRequest struct {
	ID      string
	Options monitor.TraceOptions // Duration is what remains
	Wait    time.Duration
	Finish  bool // record nothing more, and end when the last event is taken
}

type pollAnswer struct {
	Events  []monitor.TraceEvent
	More    bool
	Started bool // the node has had no Recorder
}

func (in *Inspector) servePoll(ctx context.Context, r pollRequest) (a pollAnswer, err error) {
	recorder := in.b.Tracer().Find(r.ID)
	a.Started = recorder == nil && !r.Finish
	if a.Started {
		if err := completeOptions(&r.Options); err != nil {
			return a, err
		}
		recorder, err = in.b.Tracer().Start(r.ID, in.b.NodeName(), r.Options)
		if err != nil {
			return a, err
		}
		if r.Options.Address.IsValid() {
			recorder.Follow(in.b.ClientsIn(r.Options.Address)...)
		}
	}
	switch {
	case recorder == nil:
		return a, nil
	case r.Finish:
		recorder.Finish()
	}
	a.Events, a.More = recorder.Take(ctx, r.Wait)
	if r.Finish && !a.More {
		recorder.Close()
	}
	return a, nil
}

// completeOptions checks the options, and fills in the defaults.
func completeOptions(o *monitor.TraceOptions) (err error) {
	o.Duration = cmp.Or(o.Duration, defaultDuration)
	o.MaxEvents = cmp.Or(o.MaxEvents, defaultEvents)
	o.Address, err = normalNetwork(o.Address)
	switch {
	case err != nil:
		return err
	case o.ClientID == "" && o.Filter == "" && !o.Address.IsValid():
		return invalid("a trace needs a ClientID, an address or a filter")
	case o.Duration < 0 || o.Duration > maxDuration:
		return invalid("the duration is %v; use at most %v", o.Duration, maxDuration)
	case o.MaxEvents < 0 || o.MaxEvents > maxEvents:
		return invalid("the number of events is %d; use 1 to %d", o.MaxEvents, maxEvents)
	case o.PayloadBytes < 0 || o.PayloadBytes > monitor.MaxPayloadBytes:
		return invalid("the number of payload bytes is %d; use 0 to %d", o.PayloadBytes,
			monitor.MaxPayloadBytes)
	case o.Filter != "":
		err = checkPlainFilter(o.Filter)
	}
	return cmp.Or(err, checkText("ClientID", o.ClientID))
}

// Trace is a running trace, on the node that was asked.
type Trace struct {
	in      *Inspector
	id      string
	options monitor.TraceOptions
	end     time.Time
	stop    context.CancelFunc
	done    chan struct{} // closed when all nodes have sent their last events

	mu      sync.Mutex
	unread  monitor.TraceBuffer
	count   int
	changed syncx.Broadcast
	ended   bool
}

// Trace starts a trace on all nodes. Its goroutines end with ctx, with the broker, at the limits of
// o, or by Close.
func (in *Inspector) Trace(ctx context.Context, o monitor.TraceOptions) (*Trace, error) {
	t := &Trace{
		in: in, id: rand.Text(), options: o, done: make(chan struct{}),
		unread: monitor.TraceBuffer{MaxBytes: memory.Buffer(unreadBytes)},
	}
	if err := cmp.Or(in.beginLocal(ctx), completeOptions(&t.options)); err != nil {
		return nil, err
	}
	t.end = time.Now().Add(t.options.Duration)
	var running context.Context
	running, t.stop = context.WithDeadline(ctx, t.end)
	var refusal error
	sources := make(map[string]*source)
	for _, r := range askAll(ctx, in.members(), in.poll, t.request(0, false)) {
		if errs.ReasonCodeOf(r.err, 0) == packets.QuotaExceeded {
			refusal = r.err
		}
		sources[r.node] = &source{t: t, node: r.node}
		sources[r.node].handle(&r.answer, r.err)
	}
	go t.run(running, sources)
	if err := cmp.Or(ctx.Err(), refusal); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

func (t *Trace) request(wait time.Duration, finish bool) pollRequest {
	r := pollRequest{ID: t.id, Options: t.options, Wait: wait, Finish: finish}
	r.Options.Duration = max(time.Until(t.end), 1)
	return r
}

// run polls the nodes, and those that join, until ctx ends.
func (t *Trace) run(ctx context.Context, sources map[string]*source) {
	var wg sync.WaitGroup
	for _, s := range sources {
		wg.Go(func() { s.run(ctx) })
	}
	tick := time.NewTicker(retryPause)
	defer tick.Stop()
	for ctx.Err() == nil {
		select {
		case <-tick.C:
		case <-ctx.Done():
		case <-t.in.b.Stopping():
			t.stop()
		}
		for _, node := range t.in.members() {
			if sources[node] == nil {
				s := &source{t: t, node: node}
				sources[node] = s
				wg.Go(func() { s.run(ctx) })
			}
		}
	}
	t.stop()
	wg.Wait()
	t.mu.Lock()
	t.ended = true
	t.changed.WakeAll()
	t.mu.Unlock()
	close(t.done)
}

// add adds events for the caller, and stops the trace when it has enough.
func (t *Trace) add(events ...monitor.TraceEvent) {
	t.mu.Lock()
	defer t.mu.Unlock()
	events = events[:min(len(events), t.options.MaxEvents-t.count)]
	for i := range events {
		t.unread.Push(&events[i])
	}
	t.count += len(events)
	if t.count == t.options.MaxEvents {
		t.stop()
	}
	t.changed.WakeAll()
}

// Next returns the next event, or io.EOF after the last one.
func (t *Trace) Next(ctx context.Context) (e monitor.TraceEvent, _ error) {
	var end error
	err := t.changed.Until(ctx, &t.mu, func() bool {
		if t.unread.Len() > 0 {
			e = t.unread.Pop()
			return true
		}
		if t.ended {
			end = io.EOF
		}
		return t.ended
	})
	return e, cmp.Or(err, end)
}

// Close ends the trace, and returns when the nodes have sent their last events.
func (t *Trace) Close() {
	t.stop()
	<-t.done
}

// source is one node of a trace.
type source struct {
	t        *Trace
	node     string
	answered bool // a poll has succeeded
	failing  bool // the last one has failed
}

// run polls until ctx ends. It does not cancel a poll, whose events would be lost.
func (s *source) run(ctx context.Context) {
	for more := false; ctx.Err() == nil; {
		switch {
		case s.failing:
			syncx.Sleep(ctx, retryPause)
		case !more:
			syncx.Sleep(ctx, pollPause)
		}
		if ctx.Err() == nil {
			more = s.poll(ctx, pollWait, false)
		}
	}
	for more := !s.failing; more; {
		more = s.poll(ctx, 0, true)
	}
}

func (s *source) poll(ctx context.Context, wait time.Duration, finish bool) (more bool) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), wait+answerTimeout)
	defer cancel()
	a := pollAnswer{}
	err := error(&silence{errs.ErrNodeLost})
	if slices.Contains(s.t.in.members(), s.node) {
		a, err = s.t.in.poll(ctx, s.node, s.t.request(wait, finish))
	}
	s.handle(&a, err)
	return a.More
}

// handle passes on the events of an answer, or reports the start of a gap.
func (s *source) handle(a *pollAnswer, err error) {
	gap := monitor.TraceEvent{Time: time.Now(), Node: s.node, Kind: monitor.TraceGap}
	switch {
	case s.failing:
	case errs.ReasonCodeOf(err, 0) == packets.QuotaExceeded:
		gap.Text = "node " + s.node + " does not take part: " + err.Error()
	case err != nil:
		gap.Text = "node " + s.node + " does not answer: " + unanswered(s.node, err).Reason
	case a.Started && s.answered:
		gap.Text = "node " + s.node + " has restarted its part of the trace"
	}
	if gap.Text != "" {
		s.t.add(gap)
	}
	s.failing = err != nil
	s.answered = s.answered || err == nil
	if len(a.Events) > 0 {
		s.t.add(a.Events...)
	}
}
