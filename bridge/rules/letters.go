package rules

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/packets"
)

// A dead letter has the message that a rule has got, and the key of the chain that ends with the
// step that has failed. When it is sent again, only that step is repeated. Its results get the IDs
// that they would have had, and no rule of the chain runs a second time.

// The steps of a chain that are not actions. They are stored in the keys of dead letters.
const (
	allActions = -1 // the rule itself
	laterRules = -2 // the rules that match the result of the step before
)

// refuseOnce reports the first message of a job that is over maxMade.
func (w *worker) refuseOnce(ctx context.Context, j *job, from *chain, m *shoal.Message) error {
	if j.chained > maxMade+1 {
		return nil
	}
	return w.refuse(ctx, j, &chain{from.rule, laterRules, from}, m, errTooMany)
}

// refuse keeps and publishes the dead letter for a message at which a step has failed.
func (w *worker) refuse(ctx context.Context, j *job, step *chain, m *shoal.Message, why error,
) error {
	r := step.rule
	refusal := shoal.Refusal{
		Reason: redact.For(w.e.cfg.Logger.Handler(), why.Error()), Rule: r.Name, Key: step.key(),
	}
	if step.action >= 0 && isLacking(why, &r.actions[step.action]) {
		refusal.Retry = shoal.RetryAlways
	}
	w.h.SetAside(m, refusal)
	if _, resent := m.Refusal(); !resent {
		r.fail(m.TopicName, refusal.Reason)
	}
	return delivery.SendLetter(w.e.cfg.DeadLetterPrefix+r.Name,
		delivery.Letter{Reason: refusal.Reason, Rule: r.Name}, m,
		func(letter shoal.Message) error { return w.publish(ctx, j, letter) })
}

// isLacking reports whether the broker has refused the result of an action for lack of its bridge,
// or of space for retained messages. Either may come later.
func isLacking(err error, a *action) bool {
	e, ok := errors.AsType[*shoal.Error](err)
	return ok && (e.ReasonCode == packets.QuotaExceeded && a.Retain ||
		e.ReasonCode == packets.TopicNameInvalid && a.Bridge != "" && e.Err == nil)
}

// parseChain returns the chain with a key. Its rules have nothing but their names.
func parseChain(key string) (c *chain) {
	for step := range slices.Chunk(strings.Split(key, "/")[1:], 2) {
		action, _ := strconv.Atoi(step[len(step)-1]) // key has written it
		c = &chain{&rule{Rule: spec.Rule{Name: step[0]}}, action, c}
	}
	return c
}

// resume repeats the step that has failed for a dead letter, with its rule as it is now.
func (w *worker) resume(ctx context.Context, j *job, s *set, why shoal.Refusal) error {
	m := &j.message
	step := parseChain(why.Key)
	r := s.named(why.Rule)
	if step != nil && step.action == laterRules {
		return w.handle(ctx, j, s, m, step.before)
	}
	if step == nil || r == nil || !r.runs() || !r.matches(m.TopicName) ||
		step.action >= len(r.actions) {
		why.Reason = "the rule is gone or disabled, or no longer has this topic or action"
		why.Retry = shoal.RetryNever
		w.h.SetAside(m, why)
		return nil
	}
	w.in.Set(m)
	made, err := r.apply(&w.in, m)
	if err != nil {
		return w.refuse(ctx, j, &chain{r, step.action, step.before}, m, err)
	}
	for i := range made {
		if step.action != allActions && step.action != i {
			continue
		}
		if err := w.send(ctx, j, s, m, &made[i], &chain{r, i, step.before}); err != nil {
			return err
		}
	}
	return nil
}
