package raftlog

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// slowStep is the duration from which a step of Apply's goroutine is reported.
	slowStep = time.Second
	// slowStepWarning is how long the status has the warning after such a step.
	slowStepWarning = 5 * time.Minute
)

// step is what Apply's goroutine does at a time: it applies an entry, or starts a snapshot.
type step struct {
	entry []byte // nil for a snapshot
	began time.Time
}

// stepTimer reports slow steps, because every CONNECT and SUBSCRIBE in the cluster waits for them.
type stepTimer struct {
	self string
	log  *slog.Logger
	// total is the time of all steps since the last snapshot; see isSlowToReplay.
	total atomic.Int64

	mu      sync.Mutex
	current step // zero between two steps
	// These are about the slowest step that the status still warns of.
	what  string
	took  time.Duration
	ended time.Time
}

// beginStep starts the timer, unless this node is not up. No client waits for it then.
func (f *fsm) beginStep(entry []byte) {
	if !f.isUp() {
		return
	}
	f.steps.mu.Lock()
	defer f.steps.mu.Unlock()
	f.steps.current = step{entry: entry, began: time.Now()}
}

// end ends the current step, if there is one.
func (t *stepTimer) end() {
	t.mu.Lock()
	s := t.current
	t.current = step{}
	t.mu.Unlock()
	if s.began.IsZero() {
		return
	}
	took := time.Since(s.began)
	t.total.Add(int64(took))
	if took < slowStep {
		return
	}
	what := s.String()
	t.mu.Lock()
	if took >= t.took || time.Since(t.ended) >= slowStepWarning {
		t.what = what
		t.took = took
		t.ended = time.Now()
	}
	t.mu.Unlock()
	t.log.Warn("a step of the replicated log was slow, and logins and subscriptions have waited",
		"node", t.self, "step", what, "took", took.Round(time.Millisecond), "remedy", slowRemedy)
}

const slowRemedy = "check the processors, the memory and the disk of that node"

// warning returns the warning for the status, or "".
func (t *stepTimer) warning() string {
	const precision = 100 * time.Millisecond
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.current; !s.began.IsZero() && time.Since(s.began) >= slowStep {
		return fmt.Sprintf("node %s has been trying for %v to %s, and logins and subscriptions "+
			"wait; %s", t.self, time.Since(s.began).Round(precision), s, slowRemedy)
	}
	if t.ended.IsZero() || time.Since(t.ended) >= slowStepWarning {
		return ""
	}
	return fmt.Sprintf("%v ago, node %s needed %v to %s, and logins and subscriptions waited; %s",
		time.Since(t.ended).Round(time.Second), t.self, t.took.Round(precision), t.what, slowRemedy)
}

// String describes the step, as the end of "it needed a second to".
func (s step) String() string {
	if len(s.entry) < 2 {
		return "start a snapshot"
	}
	kind, body := s.entry[1], s.entry[2:]
	switch kind {
	case kindBatch, kindStableBatch:
		if h, _, err := readBatchHead(body); err == nil {
			return fmt.Sprintf("apply changes from node %s (%d, with %d bytes)", h.node, h.count,
				len(body))
		}
	case kindNodeUp:
		if n, err := decodeNodeUp(body); err == nil {
			return fmt.Sprintf("let node %s join", n.Name)
		}
	case kindNodeDown:
		if d, err := decodeNodeDown(body); err == nil {
			return fmt.Sprintf("reassign the sessions of node %s", d.name)
		}
	}
	return "apply an entry of the replicated log"
}
