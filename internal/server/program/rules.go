package program

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/internal/server/config"
)

// ruleSet has the rules of the program.
type ruleSet struct {
	fixed  []spec.Rule // from the file
	file   atomic.Pointer[fileRules]
	engine *rules.Engine
	stop   func() // ends the engine, and waits for it
}

// fixedRules returns the rules of a configuration, or their mistakes with the lines.
func fixedRules(l *config.Loaded, bridges []*namedBridge) (all []spec.Rule, _ error) {
	var errs []error
	for i, f := range l.Rules {
		path := fmt.Sprintf("rules[%d]", i)
		r := spec.Rule{Name: f.Name, Filters: f.Filters, If: f.If, Disabled: f.Disabled}
		for j, a := range f.Actions {
			r.Actions = append(r.Actions, spec.Action{
				Topic: a.Topic, Payload: a.Payload, Bridge: a.Bridge, Retain: a.Retain,
				QoS: a.Level(),
			})
			if a.Bridge != "" && bridgeNamed(bridges, a.Bridge) == nil {
				errs = append(errs, fmt.Errorf("%s: the section bridges has no %q",
					l.GivenBy(fmt.Sprintf("%s.actions[%d].bridge", path, j)), a.Bridge))
			}
		}
		if err := rules.Check(r); err != nil {
			for line := range strings.SplitSeq(err.Error(), "\n") {
				if key, text, _ := strings.Cut(line, ": "); l.Given(path + "." + key) {
					errs = append(errs, fmt.Errorf("%s: %s", l.GivenBy(path+"."+key), text))
				} else {
					errs = append(errs, fmt.Errorf("%s: %s", l.GivenBy(path), line))
				}
			}
		}
		all = append(all, r)
	}
	if errs != nil {
		return nil, &config.UsageError{Err: errors.Join(errs...)}
	}
	return all, nil
}

// createRules creates the engine, and does not run it.
func (a *App) createRules(b *shoal.Broker) (err error) {
	a.rules.file.Store(newFileRules(a.Loaded, a.rules.fixed))
	a.rules.engine, err = rules.New(b, rules.Config{
		Rules: a.rules.fixed, DeadLetterPrefix: a.RuleEngine.DeadLetterPrefix,
		QueuedBytes: a.RuleEngine.QueuedBytes, Logger: a.Log,
	})
	if err != nil {
		return &config.UsageError{Err: err}
	}
	return nil
}

// startRules runs the engine. It outlives ctx, because the rules go on while the clients leave.
func (a *App) startRules(ctx context.Context) {
	if a.Cluster.Witness {
		a.rules.stop = func() {}
		return
	}
	life, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	wg.Go(func() { a.rules.engine.Run(life) })
	a.rules.stop = func() { cancel(); wg.Wait() }
}

// changeRules applies the rules of a file that was reloaded, and returns the key if they differ.
func (a *App) changeRules(ctx context.Context, l *config.Loaded, fixed []spec.Rule,
) (applied []string) {
	if reflect.DeepEqual(fixed, a.rules.fixed) {
		a.rules.file.Store(newFileRules(l, fixed))
		return nil
	}
	if err := a.rules.engine.SetRules(ctx, fixed); err != nil {
		a.Log.Error("the rules were not changed", "error", err)
		return nil
	}
	a.rules.fixed = fixed
	a.rules.file.Store(newFileRules(l, fixed))
	return []string{"rules"}
}
