package acl

import (
	"cmp"
	"slices"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/topics"
)

// Decision is the result of [Access.Decide].
type Decision byte

// The decisions.
const (
	NoMatch Decision = iota // no rule decided
	Denied
	Allowed
)

// String returns "no match", "denied" or "allowed".
func (d Decision) String() string {
	switch d {
	case Allowed:
		return "allowed"
	case Denied:
		return "denied"
	}
	return "no match"
}

// Access is a [List] for one client. It may be used concurrently. A nil Access has no rules.
type Access struct{ rules []filled }

// filled is a rule for one client. If filter is empty, the rule applies to all topics.
type filled struct {
	compiled
	filter  string
	unknown bool // a value was not permitted in the filter
}

// For returns the rules for a client, with the placeholders replaced.
func (l *List) For(c Client) *Access {
	if l == nil {
		return nil
	}
	a := &Access{rules: make([]filled, 0, len(l.rules))}
	for _, r := range l.rules {
		f := filled{compiled: r, unknown: true}
		if r.template.texts != nil {
			filter, ok := r.template.fill(c)
			f.filter, f.unknown = filter, !ok
		} else {
			f.actions = Both
			f.qos = [3]bool{true, true, true}
		}
		if f.unknown && r.effect == Allow {
			continue
		}
		a.rules = append(a.rules, f)
	}
	if l.order == LongestWins {
		slices.SortStableFunc(a.rules, byLength)
	}
	return a
}

// byLength is the order LongestWins: longer filters come first, and among filters of the same
// length rules that deny. Rules with an unknown value, which always deny, come before all others.
func byLength(a, b filled) int {
	switch {
	case a.unknown != b.unknown:
		if a.unknown {
			return -1
		}
		return 1
	case len(a.filter) != len(b.filter):
		return len(b.filter) - len(a.filter)
	}
	return int(a.effect) - int(b.effect)
}

// Decide decides whether the client may do what r describes. It uses the client that was given
// to [List.For], and ignores the ClientID and the Principal of r.
func (a *Access) Decide(r *shoal.AccessRequest) Decision {
	if a == nil {
		return NoMatch
	}
	topic := r.Topic
	if r.Action == shoal.ActionSubscribe {
		shared, ok, err := topics.ParseShare(topic)
		if err != nil {
			return Denied
		}
		if ok {
			topic = shared.Filter
		}
	}
	for i := range a.rules {
		if d := a.rules[i].decide(r, topic); d != NoMatch {
			return d
		}
	}
	return NoMatch
}

func (f *filled) decide(r *shoal.AccessRequest, topic string) Decision {
	if !f.about(r) {
		return NoMatch
	}
	if f.effect == Allow {
		if topics.Covers(f.filter, topic) {
			return Allowed
		}
		return NoMatch
	}
	if f.filter == "" || topics.Overlap(f.filter, topic) {
		return Denied
	}
	return NoMatch
}

// about reports whether the rule applies to the action, the QoS and the RETAIN flag of the request.
func (f *filled) about(r *shoal.AccessRequest) bool {
	if int(r.QoS) >= len(f.qos) || !f.qos[r.QoS] {
		return false
	}
	if r.Action == shoal.ActionSubscribe {
		return f.actions&Subscribe != 0
	}
	return f.actions&Publish != 0 && (f.retain == AnyRetain || (f.retain == RetainSet) == r.Retain)
}

// Readable returns the rules that say which topics of the subscription r the client may read, for
// [shoal.AccessRequest.Restrict].
func (a *Access) Readable(r *shoal.AccessRequest) (rules []shoal.TopicRule) {
	if a == nil {
		return nil
	}
	for i := range a.rules {
		if f := &a.rules[i]; f.about(r) {
			rules = append(rules, shoal.TopicRule{Filter: f.filter, Allow: f.effect == Allow})
		}
	}
	return rules
}

// Denial describes the rule with which Decide denies r, such as "deny subscribe a/#". It returns ""
// if there is none.
func (a *Access) Denial(r *shoal.AccessRequest) string {
	for i := 0; a != nil && i < len(a.rules); i++ {
		switch f := &a.rules[i]; f.decide(r, r.Topic) {
		case Denied:
			return Rule{Actions: f.actions, Filter: cmp.Or(f.filter, "(all topics)")}.String()
		case Allowed:
			return ""
		case NoMatch:
		}
	}
	return ""
}
