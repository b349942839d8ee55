package acl

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Effect says whether a rule allows or denies. The zero value denies.
type Effect byte

// The effects of a rule.
const (
	Deny Effect = iota
	Allow
)

// String returns "deny" or "allow".
func (e Effect) String() string {
	if e == Allow {
		return "allow"
	}
	return "deny"
}

// Actions are the actions to which a rule applies. The zero value means both.
type Actions byte

// The actions of a rule.
const (
	Publish   Actions = 1
	Subscribe Actions = 2
	Both      Actions = Publish | Subscribe
)

// String returns "publish", "subscribe" or "both".
func (a Actions) String() string {
	switch a {
	case Publish:
		return "publish"
	case Subscribe:
		return "subscribe"
	}
	return "both"
}

// Retain restricts a rule to published messages with or without RETAIN. It does not affect
// subscriptions.
type Retain byte

// The values of Retain.
const (
	AnyRetain    Retain = iota // whether RETAIN is set or not
	RetainSet                  // only messages with RETAIN
	RetainNotSet               // only messages without it
)

// Rule allows or denies actions on the topics that match a filter.
type Rule struct {
	Effect  Effect
	Actions Actions
	// Filter is a TopicFilter, which may contain placeholders. With "$share/" and a ShareName in
	// front, the rule names a shared group; see the package documentation.
	Filter string
	// QoS restricts the rule to messages, or requested subscriptions, with one of these QoS.
	// Empty means all.
	QoS    []packets.QoS
	Retain Retain
}

// String returns the rule for logs: "allow publish a/%u/#".
func (r Rule) String() string { return fmt.Sprintf("%s %s %s", r.Effect, r.Actions, r.Filter) }

// Order says which rule decides if several apply; see the package documentation.
type Order byte

// The orders of rules.
const (
	DenyWins Order = iota
	AsWritten
	LongestWins
)

var orders = []string{"deny-wins", "as-written", "longest-wins"}

// String returns "deny-wins", "as-written" or "longest-wins".
func (o Order) String() string {
	if int(o) < len(orders) {
		return orders[o]
	}
	return fmt.Sprintf("Order(%d)", byte(o))
}

// ParseOrder returns the Order with the given name, as String returns it. The empty string
// means DenyWins.
func ParseOrder(s string) (Order, error) {
	if s == "" {
		return DenyWins, nil
	}
	if i := slices.Index(orders, s); i >= 0 {
		return Order(i), nil // there are three
	}
	return 0, fmt.Errorf("acl: unknown order %q; there are %s", s, strings.Join(orders, ", "))
}

// compiled is a parsed rule.
type compiled struct {
	effect   Effect
	actions  Actions
	qos      [3]bool
	retain   Retain
	template template
	group    string // the ShareName that the rule names, or ""
	// onlyNames is set for a rule that has nothing behind the ShareName. It has no template.
	onlyNames bool
	position  int // in its part of a List
}

func (r Rule) compile() (compiled, error) {
	c := compiled{effect: r.Effect, actions: cmp.Or(r.Actions, Both), retain: r.Retain}
	switch {
	case r.Effect > Allow:
		return c, fmt.Errorf("unknown effect %d", r.Effect)
	case r.Actions > Both:
		return c, fmt.Errorf("unknown actions %d", r.Actions)
	case r.Retain > RetainNotSet:
		return c, fmt.Errorf("unknown retain %d", r.Retain)
	}
	for _, q := range r.QoS {
		if int(q) >= len(c.qos) {
			return c, fmt.Errorf("QoS is %d; it must be 0, 1 or 2", q)
		}
		c.qos[q] = true
	}
	if len(r.QoS) == 0 {
		c.qos = [3]bool{true, true, true}
	}
	if strings.HasPrefix(r.Filter, access.GroupPrefix) {
		return c.withGroup(r.Filter)
	}
	var err error
	c.template, err = parseTemplate(r.Filter)
	return c, err
}

// withGroup completes a rule whose filter names a shared group.
func (c compiled) withGroup(filter string) (_ compiled, err error) {
	written, rest, hasFilter := strings.Cut(strings.TrimPrefix(filter, access.GroupPrefix), "/")
	hasPlaceholder := strings.Contains(strings.ReplaceAll(written, "%%", ""), "%")
	switch {
	case hasPlaceholder || topics.ValidateName(written) != nil:
		return c, errors.New("$share/ must be followed by the name of one shared group, without " +
			"wildcards and placeholders, as in $share/workers/jobs/#")
	case c.actions == Publish:
		return c, errors.New("nobody publishes to a shared group; write subscribe, or leave out " +
			"$share/ and the name of the group")
	case rest == "" && (hasFilter || c.effect == Allow):
		return c, errors.New("a filter must follow the name of the shared group, as in " +
			"$share/workers/jobs/#")
	}
	c.group, _ = access.SplitGroup(filter)
	c.onlyNames = !hasFilter
	if hasFilter {
		c.template, err = parseTemplate(rest)
	}
	return c, err
}

func checkFilter(filter string) error {
	if strings.HasPrefix(filter, access.GroupPrefix) {
		return errors.New("$share/ may stand only once, at the start")
	}
	return topics.ValidateFilter(filter)
}
