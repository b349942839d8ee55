package rules

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Only the node that runs the rules has their counters. The others ask for them with a request on a
// reserved topic, whose payload is the name of a rule, or empty for all.

const statusTopic = sessionID + "/status"

const (
	// longWait is how long List waits for an answer, and shortWait one of several attempts.
	longWait     = 2 * time.Second
	shortWait    = 250 * time.Millisecond
	pollInterval = 2 * time.Millisecond
	// startWait is how long Put waits until a node runs the rule. It covers a failover.
	startWait = 20 * time.Second
)

// report is the answer of the node that runs the rules.
type report struct {
	Node   string
	Queued int
	Rules  map[string]ruleReport
}

type ruleReport struct {
	Version uint64
	spec.Counters
}

// report returns false unless this node runs the rules. The report on one rule lacks Queued.
func (e *Engine) report(name string) (r report, ok bool) {
	running := e.running.Load()
	if running == 0 {
		return r, false
	}
	r.Node = *e.node.Load()
	r.Rules = make(map[string]ruleReport)
	add := func(one *rule) {
		// A rule is left out until the session has its filters, because Put waits for the report.
		if since := one.since.Load(); since > 0 && since <= running {
			r.Rules[one.Name] = ruleReport{one.Version, one.counters()}
		}
	}
	if name != "" {
		if one := e.wanted.Load().named(name); one != nil {
			add(one)
		}
		return r, true
	}
	for _, one := range e.wanted.Load().all() {
		add(one)
	}
	for _, br := range e.b.Bridges() {
		if br.Name == bridgeName {
			r.Queued = br.Queued
		}
	}
	return r, true
}

// answer answers the requests of other nodes until ctx ends.
func (e *Engine) answer(ctx context.Context) error {
	sub, err := e.b.Subscribe(ctx, []string{statusTopic},
		shoal.SubscribeOptions{SkipWhenFull: true})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // cannot fail
	return sub.Each(ctx, func(m shoal.Message) {
		if r, ok := e.report(string(m.Payload)); ok {
			payload, _ := json.Marshal(r) // all fields can be encoded
			// After an error, the other node reports that it has no answer.
			_ = e.b.Publish(ctx, shoal.Message{
				TopicName: m.Properties.ResponseTopic.Value, Payload: payload,
				Properties: packets.Properties{CorrelationData: m.Properties.CorrelationData},
			})
		}
	})
}

// ask returns the report of the node that runs the rules, or false if none answers in time.
func (e *Engine) ask(ctx context.Context, name string, wait time.Duration) (r report, ok bool) {
	// A single broker has no name, and no other node to ask.
	r, ok = e.report(name)
	if ok || e.node.Load() == nil || *e.node.Load() == "" {
		return r, ok
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	m, err := e.b.Request(ctx, shoal.Message{
		TopicName: statusTopic, Payload: []byte(name),
		Properties: packets.Properties{ResponseTopic: packets.Some(statusTopic + "/" + rand.Text())},
	})
	if err == nil {
		err = json.Unmarshal(m.Payload, &r)
	}
	return r, err == nil
}

// awaitRule waits until a node has subscribed for a version of a rule, or that is outdated.
func (e *Engine) awaitRule(ctx context.Context, name string, version uint64) error {
	ctx, cancel := context.WithTimeout(ctx, startWait)
	defer cancel()
	for wait := shortWait; ; wait = min(2*wait, longWait) {
		record, err := e.table.Get(ctx, name)
		if r := e.wanted.Load().named(name); err == nil && record.Version != version ||
			r != nil && r.Version == version && !r.runs() {
			return nil
		}
		if r, _ := e.ask(ctx, name, wait); r.Rules[name].Version >= version {
			return nil
		}
		if !syncx.Sleep(ctx, pollInterval) {
			return fmt.Errorf("the rule is saved, but no node runs it yet: %w", ctx.Err())
		}
	}
}

// List returns all rules, with the counters of the node that runs them.
func (e *Engine) List(ctx context.Context) (spec.List, error) {
	if err := syncx.Await(ctx, e.loaded); err != nil {
		return spec.List{}, err
	}
	if _, err := e.table.Len(ctx); err != nil { // it waits while this node's rules may be old
		return spec.List{}, err
	}
	all := e.wanted.Load().all()
	l := spec.List{Items: []spec.Status{}, Bridges: e.bridges()}
	var r report
	if !e.filters.isEmpty() {
		r, l.Running = e.ask(ctx, "", longWait)
	}
	l.Node, l.Queued = r.Node, r.Queued
	for _, one := range all {
		l.Items = append(l.Items, spec.Status{
			Rule: clone(one.Rule), Fixed: one.fixed, Problem: one.problem,
			Counters: r.Rules[one.Name].Counters,
		})
	}
	return l, ctx.Err()
}

// Counters returns what the rules have done on this node, by their names. It asks no other node.
func (e *Engine) Counters() map[string]spec.Counters {
	all := make(map[string]spec.Counters)
	for _, r := range e.wanted.Load().all() {
		all[r.Name] = r.counters()
	}
	return all
}
