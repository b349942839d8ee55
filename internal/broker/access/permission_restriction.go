package access

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/topics"
)

// Rule is the internal form of shoal.TopicRule, which has the documentation.
type Rule struct {
	Filter string
	Allow  bool
}

type ruleList struct {
	rules []Rule
	index filterlist.Index
}

func listOf(rules []Rule) ruleList {
	filterAt := func(i int) string { return rules[i].Filter }
	return ruleList{rules, filterlist.New(len(rules), filterAt)}
}

// Restriction says which topics of one subscription the client may read. Each of its lists of rules
// must allow a topic. The zero value allows all.
type Restriction struct {
	lists     []ruleList
	hidden    []func(topic string) bool // see derived.go
	suspended bool
}

// Suspension is the Restriction of a suspended subscription. It allows no topic.
var Suspension = Restriction{lists: []ruleList{{}}, suspended: true}

// Add adds the rules of one Authorizer, as far as they concern the subscription to a filter. The
// filter and the rules lack the prefix of their tenant. They are compared without it, because a
// wildcard behind the prefix would also match a level that begins with "$" [MQTT-4.7.2-1].
func (r *Restriction) Add(prefix, filter string, rules []Rule) {
	var list []Rule
	for _, rule := range rules {
		if rule.Filter != "" && topics.ValidateFilter(rule.Filter) != nil {
			if rule.Allow {
				continue
			}
			break // nobody knows what it was meant to deny, so later rules allow nothing
		}
		if rule.Filter == "" {
			list = append(list, rule)
		} else if topics.Overlap(rule.Filter, filter) {
			list = append(list, Rule{prefix + rule.Filter, rule.Allow})
		}
	}
	r.lists = append(r.lists, listOf(list))
}

// hide makes r deny the topics for which isHidden returns true.
func (r *Restriction) hide(isHidden func(topic string) bool) {
	r.hidden = append(r.hidden, isHidden)
}

// Excepting returns the Restriction that allows all topics except for those of some filters.
func Excepting(filters []string) Restriction {
	if len(filters) == 0 {
		return Restriction{}
	}
	rules := make([]Rule, 0, len(filters)+1)
	for _, filter := range filters {
		rules = append(rules, Rule{Filter: filter})
	}
	return Restriction{lists: []ruleList{listOf(append(rules, Rule{Allow: true}))}}
}

// HasRules reports whether r is not the zero value.
func (r Restriction) HasRules() bool { return r.lists != nil || r.hidden != nil }

// IsSuspension reports whether r is that of a suspended subscription.
func (r Restriction) IsSuspension() bool { return r.suspended }

// Allows reports whether the client may read a topic.
func (r Restriction) Allows(topic string) bool {
	for _, list := range r.lists {
		if !allows(list, topic) {
			return false
		}
	}
	for _, isHidden := range r.hidden {
		if isHidden(topic) {
			return false
		}
	}
	return true
}

// allows reports whether the first rule that matches a topic allows it.
func allows(list ruleList, topic string) bool {
	for i := range list.index.For(topic) {
		if rule := &list.rules[i]; rule.Filter == "" || topics.Match(rule.Filter, topic) {
			return rule.Allow
		}
	}
	return false
}

// allowsNone reports whether the client may read no topic that matches a filter. If several rules
// deny its topics only together, it returns false.
func (r Restriction) allowsNone(filter string) bool {
	return slices.ContainsFunc(r.lists, func(list ruleList) bool {
		i := slices.IndexFunc(list.rules, func(rule Rule) bool {
			return rule.Allow || rule.Filter == "" || topics.Covers(rule.Filter, filter)
		})
		return i < 0 || !list.rules[i].Allow
	})
}

// Append appends the encoding of a Restriction that is no Suspension, for another node. It leaves
// out the hidden topics, because that node only needs it to know whom a full queue slows down.
func (r Restriction) Append(b []byte) []byte {
	b = codec.AppendUint(b, uint64(len(r.lists)))
	for _, list := range r.lists {
		b = codec.AppendUint(b, uint64(len(list.rules)))
		for _, rule := range list.rules {
			b = codec.AppendString(b, rule.Filter)
			b = codec.AppendBool(b, rule.Allow)
		}
	}
	return b
}

// ReadRestriction reads what Append wrote.
func ReadRestriction(in *codec.Reader) (r Restriction) {
	for range in.Count() {
		var list []Rule
		for range in.Count() {
			list = append(list, Rule{Filter: in.String(), Allow: in.Bool()})
		}
		r.lists = append(r.lists, listOf(list))
	}
	return r
}
