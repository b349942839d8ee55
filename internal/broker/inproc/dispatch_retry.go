package inproc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A batch that fails is repeated after growing pauses, until it has used its attempts. It is then
// halved, without pauses, until each bad message is alone.
//
// A message also fails alone while the handler's database is down, and an outage must not turn the
// whole queue into dead letters. So such a message is only a suspect. It becomes a dead letter
// when a later message succeeds. If too many fail in a row, only the first one does, and the others
// are tried again after a pause.

// maxSuspects is the number of messages that must fail in a row to count as an outage.
const maxSuspects = 32

// part is a batch, or a part of one, whose messages have failed in that many calls.
type part struct {
	items    []*Item
	failures int
	err      error // of the last call
}

// retry is the state of one batch on its way to a Handler.
type retry struct {
	run      *dispatchRun
	waiting  []part // the next one is at the end
	suspects []part
	pause    time.Duration // the last one since a call has succeeded

	hasSucceeded bool
	isReported   bool
}

// deliver gives a batch to a node that was acquired, and after a failure to the next node that the
// pool names. It returns when each message is handled or dead-lettered, or ctx has ended.
func (r *dispatchRun) deliver(ctx, calls context.Context, node *poolNode, items []*Item) {
	t := retry{run: r}
	for p := (part{items: items}); node != nil; node = r.pool.acquire(ctx) {
		p.err = r.Worker.submitTo(calls, node.name, p.items)
		r.pool.release(node, p.err, p.failures)
		t.handleResult(ctx, p)
		if len(t.waiting) == 0 {
			t.endReport()
			return
		}
		last := len(t.waiting) - 1
		p, t.waiting = t.waiting[last], t.waiting[:last]
	}
}

// handleResult finishes the messages of a call, or puts them back to wait for another one.
func (t *retry) handleResult(ctx context.Context, p part) {
	w := t.run.Worker
	switch {
	case p.err == nil:
		t.pause, t.hasSucceeded = 0, true
		t.endReport()
		t.setSuspectsAside(len(t.suspects))
		w.acknowledge(p.items)
	case errors.Is(p.err, errUnavailable):
		t.waiting = append(t.waiting, p)
	case isSetAside(p.err) && len(p.items) == 1:
		w.setAside(p.items[0], w.reasonOf(p.err))
	case isSetAside(p.err):
		t.halve(p)
	default:
		p.failures++
		switch {
		case w.opts.Attempts == 0 || p.failures < w.opts.Attempts:
			t.waiting = append(t.waiting, p)
			t.backOff(ctx, p)
		case len(p.items) > 1:
			t.halve(p)
		default:
			t.suspects = append(t.suspects, p)
		}
	}
	t.reviewSuspects(ctx)
}

func (t *retry) halve(p part) {
	second := p
	half := (len(p.items) + 1) / 2
	p.items, second.items = p.items[:half:half], p.items[half:]
	t.waiting = append(t.waiting, second, p)
}

// reviewSuspects decides on the suspects when there are too many, or no later message is left.
func (t *retry) reviewSuspects(ctx context.Context) {
	switch n := len(t.suspects); {
	case n == 0 || n < maxSuspects && len(t.waiting) > 0:
	case n == 1 || n < maxSuspects && t.hasSucceeded:
		t.setSuspectsAside(n)
	default:
		t.setSuspectsAside(1)
		next := t.suspects[0]
		slices.Reverse(t.suspects)
		t.waiting, t.suspects = append(t.waiting, t.suspects...), nil
		t.hasSucceeded = false
		t.backOff(ctx, next)
	}
}

// setSuspectsAside makes dead letters of the first n suspects.
func (t *retry) setSuspectsAside(n int) {
	w := t.run.Worker
	for _, p := range t.suspects[:n] {
		w.setAside(p.items[0], w.reasonOf(p.err))
	}
	t.suspects = t.suspects[n:]
}

// backOff reports a part that waits for another attempt, and pauses. With Spread, the first failure
// counts against the node, and not against the part.
func (t *retry) backOff(ctx context.Context, p part) {
	r := t.run
	if !r.Spread || p.failures > 1 {
		if !t.isReported {
			t.isReported = true
			r.failing.Add(1)
		}
		topic := p.items[0].Message.TopicName
		if r.lanes.unordered {
			r.Report(fmt.Errorf("a message on %.200q keeps failing: %w", topic, p.err))
		} else {
			r.Report(fmt.Errorf("messages wait behind one on %.200q: %w", topic, p.err))
		}
	}
	t.pause = guard.NextPause(t.pause)
	syncx.Sleep(ctx, t.pause)
}

func (t *retry) endReport() {
	if t.isReported && t.run.failing.Add(-1) == 0 {
		t.run.Report(nil)
	}
	t.isReported = false
}
