package rules

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/internal/expression"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
)

// maxMade limits the messages that are made of one message and then go through other rules. No rule
// runs twice in a chain, but n rules that all match each other's results have n! chains.
const maxMade = 1000

var errTooMany = fmt.Errorf("rules that follow each other have made more than %d messages of one; this one was published, but no further rules have run", maxMade)

// worker applies the rules to one message after another. It does not wait until the results are
// accepted: another goroutine does, and acknowledges the messages in their order.
type worker struct {
	e    *Engine
	h    *shoal.BridgeHost
	in   expression.Input
	jobs chan *job
	wake chan struct{} // a result has been accepted or refused

	matches []*rule
}

// job is a message of the session.
type job struct {
	message shoal.Message
	open    atomic.Int32 // results that are not accepted yet
	err     atomic.Pointer[error]
	done    func(error) // is called for each result
	chained int         // results that went through other rules
}

// chain has the action that has made a message, and those before it. It is nil for a message of the
// session.
type chain struct {
	rule   *rule
	action int
	before *chain
}

func (c *chain) has(r *rule) bool {
	return c != nil && (c.rule.Name == r.Name || c.before.has(r))
}

// key tells the messages apart that are made of the same one. It is the same in a repetition.
func (c *chain) key() string {
	if c == nil {
		return ""
	}
	return c.before.key() + "/" + c.rule.Name + "/" + strconv.Itoa(c.action)
}

func newWorker(e *Engine, h *shoal.BridgeHost) *worker {
	return &worker{e: e, h: h, jobs: make(chan *job, window), wake: make(chan struct{}, 1)}
}

// work handles the messages of the session until ctx ends. An error is temporary, and the session
// delivers the message again.
func (w *worker) work(ctx context.Context, sub *shoal.Subscription) error {
	defer close(w.jobs)
	var last [16]byte
	for ctx.Err() == nil {
		j := new(job)
		var err error
		j.message, err = sub.Next(ctx)
		if err != nil {
			return err
		}
		j.done = func(err error) {
			if err != nil {
				j.err.Store(new(err))
			}
			j.open.Add(-1)
			syncx.Notify(w.wake)
		}
		// With shoal.WithDeliveryPerSubscription, a message comes once for each filter.
		if why, resent := j.message.Refusal(); resent {
			err = w.resume(ctx, j, w.e.wanted.Load(), why)
		} else if id := j.message.ID(); id != last {
			last = id
			err = w.handle(ctx, j, w.e.wanted.Load(), &j.message, nil)
		}
		if err != nil {
			return err
		}
		select {
		case w.jobs <- j:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// outcome is what one rule has made of a message: an error, or a message for each action.
type outcome struct {
	rule *rule
	err  error
	made []shoal.Message
}

// handle applies the rules to m. It evaluates all of them first, so that they share the parsed
// payload.
func (w *worker) handle(ctx context.Context, j *job, s *set, m *shoal.Message, from *chain) error {
	w.matches = s.matching(w.matches, m.TopicName)
	if len(w.matches) == 0 {
		return nil
	}
	if from != nil {
		j.chained++
		if j.chained > maxMade {
			return w.refuseOnce(ctx, j, from, m)
		}
	}
	w.in.Set(m)
	outcomes := make([]outcome, 0, 4)
	for _, r := range w.matches {
		if !from.has(r) {
			r.matched.Add(1)
			if made, err := r.apply(&w.in, m); err != nil || len(made) > 0 {
				outcomes = append(outcomes, outcome{r, err, made})
			}
		}
	}
	for _, o := range outcomes {
		if o.err == nil {
			o.rule.passed.Add(1)
		} else if err := w.refuse(ctx, j, &chain{o.rule, allActions, from}, m, o.err); err != nil {
			return err
		}
		for i := range o.made {
			if err := w.send(ctx, j, s, m, &o.made[i], &chain{o.rule, i, from}); err != nil {
				return err
			}
		}
	}
	return nil
}

// send publishes a message that was made of m, or gives it to a bridge.
func (w *worker) send(ctx context.Context, j *job, s *set, m, made *shoal.Message, by *chain,
) error {
	var err error
	bridge := by.rule.actions[by.action].Bridge
	if bridge == "" {
		err = w.publish(ctx, j, withOwnKey(*made, by.key()))
	} else {
		err = j.await(func() error { return w.h.Forward(ctx, bridge, by.key(), *made, j.done) })
	}
	switch {
	case delivery.IsFinal(err):
		return w.refuse(ctx, j, by, m, fmt.Errorf("actions[%d]: %w", by.action, err))
	case err != nil || bridge != "":
		return err
	}
	return w.handle(ctx, j, s, made, by)
}

// withOwnKey gives a result a key that stands for its source and its action, so that the result has
// the same ID if the session delivers the source again. The source's own key would not do: all
// results have the same publisher, so the keys of different clients could collide.
func withOwnKey(m shoal.Message, action string) shoal.Message {
	if list := m.Properties.UserProperties; m.Queued() || session.HasKey(list) {
		m.Properties.UserProperties = session.WithKey(list, session.KeyFor(m.ID(), list)+" "+action)
	}
	return m
}

func (w *worker) publish(ctx context.Context, j *job, m shoal.Message) error {
	return j.await(func() error { return w.h.PublishAsync(ctx, m, j.done) })
}

// await counts a result that start sends on its way. Unless start fails, it calls j.done later.
func (j *job) await(start func() error) error {
	j.open.Add(1)
	err := start()
	if err != nil {
		j.open.Add(-1)
	}
	return err
}

// acknowledge acknowledges each job when its results are accepted. It returns when work has, or
// with the error of a result.
func (w *worker) acknowledge(ctx context.Context) error {
	stopping := ctx.Done()
	var late <-chan time.Time
	for j := range w.jobs {
		for j.open.Load() > 0 {
			select {
			case <-w.wake:
			case <-stopping:
				stopping = nil
				late = time.After(finishTime)
			case <-late:
				return ctx.Err()
			}
		}
		if err := j.err.Load(); err != nil {
			return fmt.Errorf("rules: a result was not accepted: %w", *err)
		}
		j.message.Acknowledge()
	}
	return nil
}
