package acl

import (
	"cmp"
	"slices"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/filterlist"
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
	order Order
	parts []filledPart
}

// filledPart is a part of a List for one client.
type filledPart struct {
	*part
	own filledList // the rules with placeholders
}

// filled is a rule for one client. If filter is empty, the rule applies to all topics.
type filled struct {
	*compiled
	filter  string
	unknown bool // a value was not permitted in the filter
}

type filledList struct {
	rules []filled
	index filterlist.Index
}

func listOf(rules []filled) filledList {
	filterAt := func(i int) string { return rules[i].filter }
	return filledList{rules, filterlist.New(len(rules), filterAt)}
}

// For returns the rules for a client, with the placeholders replaced.
func (l *List) For(c Client) *Access {
	if l == nil {
		return nil
	}
	a := &Access{order: l.order, parts: make([]filledPart, len(l.parts))}
	for i, p := range l.parts {
		own := make([]filled, 0, len(p.templates))
		for _, r := range p.templates {
			if filter, ok := r.template.fill(c); ok || r.effect == Deny {
				own = append(own, filled{compiled: r, filter: filter, unknown: !ok})
			}
		}
		a.parts[i] = filledPart{p, listOf(own)}
	}
	return a
}

// compare returns which of two rules the Order examines first, or 0 if their positions decide.
func (o Order) compare(a, b filled) int {
	switch o {
	case DenyWins:
		return int(a.effect) - int(b.effect)
	case LongestWins:
		return byLength(a, b)
	}
	return 0
}

// compareInPart is compare for two rules of one part.
func (o Order) compareInPart(a, b filled) int {
	return cmp.Or(o.compare(a, b), a.position-b.position)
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
	by := a.first(&q, false)
	return by.decision(), by
}

// joins also returns the rule that decides, or nil.
func (a *Access) joins(q *request) (Decision, *filled) {
	namesGroup := func(p filledPart) bool { return slices.Contains(p.groups, q.group) }
	if a == nil || q.group == "" || !slices.ContainsFunc(a.parts, namesGroup) {
		return NoMatch, nil
	}
	by := a.first(q, true)
	return cmp.Or(by.decision(), Denied), by
}

// first returns the first rule in the Order that applies, or nil. With needsGroup, the rule must
// name a shared group.
func (a *Access) first(q *request, needsGroup bool) (first *filled) {
	for i := range a.parts {
		var inPart *filled
		for _, list := range [...]*filledList{&a.parts[i].fixed, &a.parts[i].own} {
			for at := range list.index.For(q.topic) {
				f := &list.rules[at]
				if (inPart == nil || a.order.compareInPart(*f, *inPart) < 0) &&
					(!needsGroup || f.group != "") && f.applies(q) {
					inPart = f
				}
			}
		}
		if first == nil || inPart != nil && a.order.compare(*inPart, *first) < 0 {
			first = inPart
		}
	}
	return first
}

// decision returns what a rule that applies decides. f may be nil.
func (f *filled) decision() Decision {
	switch {
	case f == nil:
		return NoMatch
	case f.effect == Allow:
		return Allowed
	}
	return Denied
}

func (f *filled) applies(q *request) bool {
	switch {
	case !f.about(q):
		return false
	case f.effect == Allow:
		return topics.Covers(f.filter, q.topic)
	}
	return f.filter == "" || topics.Overlap(f.filter, q.topic)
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
// [shoal.AccessRequest.Restrict]. It may leave out the rules that match none of these topics.
func (a *Access) Readable(r *shoal.AccessRequest) (rules []shoal.TopicRule) {
	if a == nil {
		return nil
	}
	q, _ := requestOf(r)
	if d, _ := a.joins(&q); d == Denied {
		rules = append(rules, shoal.TopicRule{Allow: false})
	}
	var all []filled
	for _, p := range a.parts {
		var inPart []filled
		for _, list := range [...]*filledList{&p.fixed, &p.own} {
			for at := range list.index.For(q.topic) {
				inPart = append(inPart, list.rules[at])
			}
		}
		slices.SortFunc(inPart, a.order.compareInPart)
		all = append(all, inPart...)
	}
	slices.SortStableFunc(all, a.order.compare)
	for _, f := range all {
		if f.about(&q) {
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
