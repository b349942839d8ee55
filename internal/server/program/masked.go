package program

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/internal/server/config"
)

// masks has the variables whose values are kept out of the log and of errors.
type masks struct {
	values  map[string]string // see config.Loaded.Variables
	replace atomic.Pointer[func(string) string]
}

// learn adds the variables of settings. It keeps the earlier ones, which may remain in force.
func (m *masks) learn(l *config.Loaded) {
	maps.Copy(m.values, l.Variables())
	m.replace.Store(new(config.Mask(m.values)))
}

// Mask implements redact.Masker.
func (m *masks) Mask(text string) string {
	if replace := m.replace.Load(); replace != nil {
		return (*replace)(text)
	}
	return text
}

// shownRules is the engine for the HTTP API. It shows the rules of the file as they are written
// there, with the names of variables in place of their values.
type shownRules struct {
	*rules.Engine
	file *atomic.Pointer[fileRules]
}

// fileRules has the rules of the file by their names.
type fileRules struct {
	inForce, written map[string]spec.Rule
	mask             func(string) string
}

func newFileRules(l *config.Loaded, fixed []spec.Rule) *fileRules {
	f := &fileRules{
		inForce: make(map[string]spec.Rule), written: make(map[string]spec.Rule),
		mask: config.Mask(l.Variables()),
	}
	for i, r := range fixed {
		f.inForce[r.Name] = r
		path := fmt.Sprintf("rules[%d].", i)
		if filters := l.Written(path + "filters"); filters != nil {
			r.Filters = filters
		}
		r.Actions = slices.Clone(r.Actions)
		for key, text := range expressionsOf(&r) {
			if written := l.Written(path + key); written != nil {
				*text = written[0]
			}
		}
		f.written[r.Name] = r
	}
	return f
}

// expressionsOf returns the expressions of a rule by their keys.
func expressionsOf(r *spec.Rule) map[string]*string {
	all := map[string]*string{"if": &r.If}
	for i := range r.Actions {
		all[fmt.Sprintf("actions[%d].topic", i)] = &r.Actions[i].Topic
		all[fmt.Sprintf("actions[%d].payload", i)] = &r.Actions[i].Payload
	}
	return all
}

// List implements admin.RuleEngine.
func (e shownRules) List(ctx context.Context) (spec.List, error) {
	list, err := e.Engine.List(ctx)
	f := e.file.Load()
	list.Items = slices.DeleteFunc(list.Items, func(s spec.Status) bool {
		_, known := f.written[s.Rule.Name]
		return s.Fixed && !known // a reload is adding or removing it
	})
	for i := range list.Items {
		s := &list.Items[i]
		s.LastErrorTopic = f.mask(s.LastErrorTopic) // another rule may have made it
		if s.Fixed {
			s.Rule = f.written[s.Rule.Name]
		}
	}
	return list, err
}

// Tester implements admin.RuleEngine. The parts of r that are as List has shown them get the values
// of their variables, and the results get the names again.
func (e shownRules) Tester(r spec.Rule) (func(*shoal.Message) spec.Trial, error) {
	f := e.file.Load()
	written, isFixed := f.written[r.Name]
	if !isFixed {
		return e.Engine.Tester(r)
	}
	inForce := f.inForce[r.Name]
	if slices.Equal(r.Filters, written.Filters) {
		r.Filters = inForce.Filters
	}
	r.Actions = slices.Clone(r.Actions)
	shown, values := expressionsOf(&written), expressionsOf(&inForce)
	for key, text := range expressionsOf(&r) {
		if shown[key] != nil && *text == *shown[key] {
			*text = *values[key]
		}
	}
	try, err := e.Engine.Tester(r)
	if err != nil {
		return nil, err
	}
	return func(m *shoal.Message) spec.Trial {
		t := try(m)
		t.Error = f.mask(t.Error)
		for i := range t.Outputs {
			o := &t.Outputs[i]
			o.Topic, o.Payload = f.mask(o.Topic), f.mask(o.Payload)
		}
		return t
	}, nil
}
