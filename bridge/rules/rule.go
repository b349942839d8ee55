package rules

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/internal/expression"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

const (
	maxRules   = 5000
	maxFilters = 16
	maxActions = 16
	maxTopic   = 1024 // bytes of a filter, and of the topic of an action
)

var validName = regexp.MustCompile(`^[a-zA-Z0-9_-]{1,64}$`)

// rule is a compiled rule. Only its counters and since change.
type rule struct {
	spec.Rule
	fixed     bool
	problem   string // why a stored rule does not run
	condition *expression.Program
	actions   []action

	// since is the revision of the filters that has added the rule, or 0 if it is not in force.
	since atomic.Uint64

	matched, passed, failed atomic.Uint64
	lastError               atomic.Pointer[failure]
}

type failure struct {
	text, topic string
	at          time.Time
}

type action struct {
	spec.Action
	topic   template            // nil for the topic of the message
	payload *expression.Program // nil for the payload of the message
}

// invalid is a mistake in a rule. It matches shoal.ErrInvalidArgument.
type invalid struct{ error }

func (invalid) Is(target error) bool { return target == shoal.ErrInvalidArgument }

// Check returns the mistakes in a rule, except for the names of bridges. The error matches
// [shoal.ErrInvalidArgument].
func Check(r spec.Rule) error {
	_, err := compile(r)
	return err
}

func compile(s spec.Rule) (*rule, error) {
	r := &rule{Rule: clone(s)}
	var errs []error
	wrong := func(place string, err error) {
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", place, err))
		}
	}
	if !validName.MatchString(r.Name) {
		wrong("name", errors.New("use 1 to 64 letters, digits, hyphens and underscores"))
	}
	if len(r.Filters) == 0 || len(r.Filters) > maxFilters {
		wrong("filters", fmt.Errorf("give 1 to %d topic filters", maxFilters))
	}
	for _, f := range r.Filters[:min(len(r.Filters), maxFilters)] {
		wrong(fmt.Sprintf("filters: %.100q", f), checkFilter(f))
	}
	if strings.TrimSpace(r.If) != "" {
		var err error
		r.condition, err = expression.CompileCondition(r.If)
		wrong("if", err)
	}
	if len(r.Actions) == 0 || len(r.Actions) > maxActions {
		wrong("actions", fmt.Errorf("give 1 to %d actions, each with a topic or a bridge", maxActions))
	}
	for i, s := range r.Actions[:min(len(r.Actions), maxActions)] {
		a, err := compileAction(s)
		wrong(fmt.Sprintf("actions[%d]", i), err)
		r.actions = append(r.actions, a)
	}
	if errs != nil {
		return nil, invalid{errors.Join(errs...)}
	}
	return r, nil
}

func clone(r spec.Rule) spec.Rule {
	r.Filters = append([]string{}, r.Filters...)
	r.Actions = append([]spec.Action{}, r.Actions...)
	for i, a := range r.Actions {
		if a.QoS != nil {
			r.Actions[i].QoS = new(*a.QoS)
		}
	}
	return r
}

func checkFilter(f string) error {
	switch {
	case len(f) > maxTopic:
		return fmt.Errorf("it has more than %d bytes", maxTopic)
	case strings.HasPrefix(f, "$share/"):
		return errors.New("a rule runs once for the cluster anyway; leave out $share/NAME/")
	case strings.HasPrefix(f, "$shoal/") && !strings.HasPrefix(f, tenantsRoot):
		return errors.New("these topics belong to the broker")
	case strings.HasPrefix(f, "$events/"):
		return errors.New("there are no such topics; a webhook or Kafka can get the events of clients")
	}
	return topics.ValidateFilter(f)
}

func compileAction(s spec.Action) (a action, err error) {
	a.Action = s
	switch {
	case s.Topic == "" && s.Bridge == "":
		return a, errors.New("give a topic to publish to, or a bridge")
	case s.Bridge == bridgeName:
		return a, errors.New("bridge: other rules get what a rule publishes; give a topic instead")
	case s.QoS != nil && (*s.QoS < 0 || *s.QoS > 2):
		return a, fmt.Errorf("qos: %d is not 0, 1 or 2", *s.QoS)
	}
	if s.Topic != "" {
		a.topic, err = parseTemplate(s.Topic)
		if err != nil {
			return a, fmt.Errorf("topic: %w", err)
		}
	}
	if strings.TrimSpace(s.Payload) != "" {
		a.payload, err = expression.Compile(s.Payload)
		if err != nil {
			return a, fmt.Errorf("payload: %w", err)
		}
	}
	return a, nil
}

func (r *rule) runs() bool { return !r.Disabled && r.problem == "" }

// activeFilters returns the filters of the rule, or none if the rule does not run.
func (r *rule) activeFilters() []string {
	if !r.runs() {
		return nil
	}
	return r.Filters
}

func (r *rule) matches(topic string) bool {
	return slices.ContainsFunc(r.Filters, func(f string) bool { return topics.Match(f, topic) })
}

// apply returns the message of each action, or none if the condition is false. m is the message of
// in.
func (r *rule) apply(in *expression.Input, m *shoal.Message) ([]shoal.Message, error) {
	if r.condition != nil {
		if holds, err := in.Holds(r.condition); err != nil {
			return nil, fmt.Errorf("if: %w", err)
		} else if !holds {
			return nil, nil
		}
	}
	made := make([]shoal.Message, len(r.actions))
	properties := delivery.WithoutBridgeNames(m.Properties.UserProperties)
	for i := range r.actions {
		made[i] = *m
		made[i].Properties.UserProperties = properties
		if err := r.actions[i].shape(in, &made[i]); err != nil {
			return nil, fmt.Errorf("actions[%d]: %w", i, err)
		}
	}
	return made, nil
}

// shape changes a copy of the message of in.
func (a *action) shape(in *expression.Input, m *shoal.Message) (err error) {
	m.Retain = a.Retain
	if a.QoS != nil {
		m.QoS = packets.QoS(*a.QoS)
	}
	if a.topic != nil {
		m.TopicName, err = a.topic.fill(in)
		if err != nil {
			return fmt.Errorf("topic: %w", err)
		}
	}
	if a.payload == nil {
		return nil
	}
	v, err := in.Value(a.payload)
	if err == nil && v == nil {
		err = errors.New("the value is missing; ?? gives it a default")
	}
	if err == nil {
		m.Payload, err = expression.Text(v)
	}
	if err != nil {
		return fmt.Errorf("payload: %w", err)
	}
	// These describe the old payload.
	m.Properties.ContentType = packets.Optional[string]{}
	m.Properties.PayloadFormatIndicator = packets.Optional[byte]{}
	return nil
}

// fail counts a message that the rule cannot handle.
func (r *rule) fail(topic, reason string) {
	text := delivery.Shorten(reason)
	r.lastError.Store(&failure{text, delivery.Shorten(topic), time.Now()})
	r.failed.Add(1)
}

func (r *rule) counters() spec.Counters {
	c := spec.Counters{Failed: r.failed.Load(), Passed: r.passed.Load(), Matched: r.matched.Load()}
	if f := r.lastError.Load(); f != nil {
		c.LastError = f.text
		c.LastErrorTopic = f.topic
		c.LastErrorAt = f.at
	}
	return c
}

// try returns what the rule would do with a message.
func (r *rule) try(m *shoal.Message) spec.Trial {
	text := func(payload []byte) string {
		return delivery.Shorten(string(payload[:min(len(payload), 4096)]))
	}
	t := spec.Trial{
		Topic: m.TopicName, Payload: text(m.Payload), Result: spec.NoMatch,
		Outputs: []spec.Output{},
	}
	if !r.matches(m.TopicName) {
		return t
	}
	var in expression.Input
	in.Set(m)
	made, err := r.apply(&in, m)
	t.Result = spec.Skipped
	if err != nil {
		t.Result = spec.Failed
		t.Error = delivery.Shorten(err.Error())
	}
	for i, out := range made {
		t.Result = spec.Passed
		t.Outputs = append(t.Outputs, spec.Output{
			Bridge: r.actions[i].Bridge, Topic: out.TopicName, Payload: text(out.Payload),
			QoS: int(out.QoS), Retain: out.Retain,
		})
	}
	return t
}
