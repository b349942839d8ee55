package acl

import (
	"errors"
	"fmt"
	"slices"
)

// MaxRules is the maximum number of rules in a [List].
const MaxRules = 10_000

// List is a checked list of rules, which can be used for any number of clients. A nil List has
// no rules.
type List struct {
	order Order
	parts []*part // Merge copies no rule, so the users of a file share the common rules
}

// part has the rules of one call of Compile. It never changes.
type part struct {
	rules     []compiled
	fixed     filledList  // the rules without placeholders
	templates []*compiled // the other rules
	groups    []string    // the ShareNames that the rules name
}

func newList(order Order, rules []compiled) *List {
	if order == DenyWins {
		slices.SortStableFunc(rules, deniesFirst)
	}
	p := &part{rules: rules}
	var fixed []filled
	for i := range rules {
		r := &rules[i]
		r.position = i
		if r.group != "" {
			p.groups = append(p.groups, r.group)
		}
		switch {
		case r.onlyNames:
		case len(r.template.values) > 0:
			p.templates = append(p.templates, r)
		case r.template.texts == nil:
			fixed = append(fixed, filled{compiled: r, unknown: true})
		default:
			fixed = append(fixed, filled{compiled: r, filter: r.template.texts[0]})
		}
	}
	p.fixed = listOf(fixed)
	return &List{order: order, parts: []*part{p}}
}

func deniesFirst(a, b compiled) int { return int(a.effect) - int(b.effect) }

// denyAll stands for an invalid rule. It has no template.
var denyAll = compiled{actions: Both, qos: [3]bool{true, true, true}}

// Compile checks a list of rules. If a rule is invalid, it returns an error that contains the
// number of the rule (starting with 1) and its filter. It then also returns a List in which
// invalid rules are safe: they allow nothing, or deny everything. Callers should not use the
// List if they can refuse the whole input instead.
func Compile(order Order, rules []Rule) (*List, error) {
	if len(rules) > MaxRules {
		return Nothing(), fmt.Errorf("acl: %d rules; a list may have %d", len(rules), MaxRules)
	}
	all := make([]compiled, 0, len(rules))
	var errs []error
	if int(order) >= len(orders) {
		errs = append(errs, fmt.Errorf("acl: unknown order %d", order))
		all = append(all, denyAll)
	}
	for i, r := range rules {
		c, err := r.compile()
		if err != nil {
			errs = append(errs, fmt.Errorf("acl: rule %d (%s): %w", i+1, r, err))
			if r.Effect == Allow {
				continue
			}
			c = denyAll
		}
		all = append(all, c)
	}
	return newList(order, all), errors.Join(errs...)
}

// Len returns the number of rules.
func (l *List) Len() (n int) {
	if l != nil {
		for _, p := range l.parts {
			n += len(p.rules)
		}
	}
	return n
}

// Nothing returns a List that denies everything.
func Nothing() *List { return newList(DenyWins, []compiled{denyAll}) }

// Merge returns a List with the rules of l, followed by those of other, in the Order of l.
// Either may be nil.
func (l *List) Merge(other *List) *List {
	switch {
	case l.Len() == 0:
		return other
	case other.Len() == 0:
		return l
	case other.order == DenyWins && l.order != DenyWins && len(other.parts) > 1:
		var rules []compiled // the denials of all parts of other stay before its other rules
		for _, p := range other.parts {
			rules = append(rules, p.rules...)
		}
		other = newList(DenyWins, rules)
	}
	return &List{order: l.order, parts: slices.Concat(l.parts, other.parts)}
}
