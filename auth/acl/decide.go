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
type Access struct {
	rules  []filled
	groups []string // the ShareNames that the List names
}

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
		if r.group != "" {
			a.groups = append(a.groups, r.group)
		}
		if r.onlyNames {
			continue
		}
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
	d, _ := a.decide(r)
	return d
}

// Joins decides whether the client may join the shared group of the subscription r, by the rules
// that name this group. It returns NoMatch if there are none. Decide includes this decision. A
// client that is Denied here must be refused, and not only restricted.
func (a *Access) Joins(r *shoal.AccessRequest) Decision {
	q, ok := requestOf(r)
	if !ok {
		return Denied
	}
	d, _ := a.joins(&q)
	return d
}

// request is an AccessRequest whose ShareName is not a part of its topic.
type request struct {
	*shoal.AccessRequest
	topic, group string
}

// requestOf returns false for a shared subscription that is invalid.
func requestOf(r *shoal.AccessRequest) (q request, ok bool) {
	q = request{AccessRequest: r, topic: r.Topic}
	if r.Action != shoal.ActionSubscribe {
		return q, true
	}
	q.group = r.Group
	shared, isShared, err := topics.ParseShare(r.Topic)
	if isShared && (r.Group == "" || r.Group == shared.Group) {
		q.topic = shared.Filter
		q.group = shared.Group
	}
	return q, err == nil
}

// decide also returns the rule that decides, or nil.
func (a *Access) decide(r *shoal.AccessRequest) (Decision, *filled) {
	if a == nil {
		return NoMatch, nil
	}
	q, ok := requestOf(r)
	if !ok {
		return Denied, nil
	}
	if d, by := a.joins(&q); d == Denied {
		return d, by
	}
	for i := range a.rules {
		if d := a.rules[i].decide(&q); d != NoMatch {
			return d, &a.rules[i]
		}
	}
	return NoMatch, nil
}

// joins also returns the rule that decides, or nil.
func (a *Access) joins(q *request) (Decision, *filled) {
	if a == nil || !slices.Contains(a.groups, q.group) {
		return NoMatch, nil
	}
	for i := range a.rules {
		f := &a.rules[i]
		if d := f.decide(q); d != NoMatch && f.group != "" {
			return d, f
		}
	}
	return Denied, nil
}

func (f *filled) decide(q *request) Decision {
	if !f.about(q) {
		return NoMatch
	}
	if f.effect == Allow {
		if topics.Covers(f.filter, q.topic) {
			return Allowed
		}
		return NoMatch
	}
	if f.filter == "" || topics.Overlap(f.filter, q.topic) {
		return Denied
	}
	return NoMatch
}

// about reports whether the rule applies to the action, the group, the QoS and the RETAIN flag of
// the request.
func (f *filled) about(r *request) bool {
	if int(r.QoS) >= len(f.qos) || !f.qos[r.QoS] || f.group != "" && f.group != r.group {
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
	q, _ := requestOf(r)
	if d, _ := a.joins(&q); d == Denied {
		rules = append(rules, shoal.TopicRule{Allow: false})
	}
	for i := range a.rules {
		if f := &a.rules[i]; f.about(&q) {
			rules = append(rules, shoal.TopicRule{Filter: f.filter, Allow: f.effect == Allow})
		}
	}
	return rules
}

// Denial describes the rule with which Decide denies r, such as "deny subscribe a/#". It returns ""
// if there is none.
func (a *Access) Denial(r *shoal.AccessRequest) string {
	d, f := a.decide(r)
	if d != Denied || f == nil {
		return ""
	}
	filter := cmp.Or(f.filter, "(all topics)")
	if f.group != "" {
		filter = topics.Shared{Group: f.group, Filter: filter}.String()
	}
	return Rule{Actions: f.actions, Filter: filter}.String()
}
