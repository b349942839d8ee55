package access

import (
	"context"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// The broker derives some messages from another message, or from a client. Their readers need the
// permission for that source as well, or a derived message would show what the rules or the
// isolation of tenants hide. That is decided together with each subscription, and becomes part of
// its Restriction, so it holds wherever the rules of the Authorizer do.

// presenceTopic starts the topics of package presence. The next level is an escaped ClientID.
const presenceTopic = "$presence/"

// tenantPresenceTopic starts those topics for the clients of all tenants.
var tenantPresenceTopic = presenceTopic + strings.ReplaceAll(naming.TenantRoot, "/", "%2F")

func isTenantPresence(topic string) bool { return strings.HasPrefix(topic, tenantPresenceTopic) }

// MayBePrivate reports whether a TopicFilter may match topics that a client gets only by a rule.
func MayBePrivate(filter string) bool {
	return IsPrivateGroup(filter) || strings.HasPrefix(filter, presenceTopic)
}

// Copies says that a hook publishes a copy of each message whose topic is Prefix followed by a
// match of one of the Filters. The copy has Levels between these two parts of the topic. A hook
// declares that by returning a Copies from OptionalHooks.
type Copies struct {
	Prefix  string   // empty, or ends with a slash; a level may be "+"
	Levels  string   // ends with a slash
	Filters []string // without "#"
}

// sourceOf removes Levels from the topic of a copy, or from a filter for such topics.
func (c *Copies) sourceOf(topic string) string {
	rest := topic
	for range strings.Count(c.Prefix, "/") {
		_, rest, _ = strings.Cut(rest, "/")
	}
	return topic[:len(topic)-len(rest)] + rest[len(c.Levels):]
}

// isAllOf reports whether a filter matches nothing outside the topics that are reserved for copies.
func (c *Copies) isAllOf(filter string) bool {
	first, _, _ := strings.Cut(c.Levels, "/")
	return topics.Covers(c.Prefix+first+"/#", filter)
}

// narrow returns the filter for the topics that both arguments match. They must overlap, and
// pattern has no "#".
func narrow(pattern, filter string) string {
	levels := strings.Split(pattern, "/")
	for i, level := range strings.Split(filter, "/") {
		if level != "+" && level != "#" {
			levels[i] = level
		}
	}
	return strings.Join(levels, "/")
}

var errSourceDenied = &errs.Error{
	ReasonCode: packets.NotAuthorized,
	Reason:     "these topics carry copies of messages that the client may not subscribe to",
}

// hideTenantPresence keeps the events of the tenants' clients from a subscription with a wildcard,
// unless a rule allows them. It asks about one such topic in place of all, because no filter
// matches only these.
func (c *Control) hideTenantPresence(ctx context.Context, r *Request) error {
	if r.Restriction == nil || !topics.Match(r.Topic, tenantPresenceTopic) ||
		c.rulesFor(ctx, r) == GroupUnknown {
		return nil
	}
	one := *r
	one.Topic, one.Restriction = tenantPresenceTopic, new(Restriction)
	err := c.authorizeFilter(ctx, &one)
	if err != nil && IsUndecided(ctx, err) {
		return err
	}
	if err != nil {
		r.Restriction.hide(isTenantPresence)
	}
	return nil
}

// hideCopies keeps from a subscription the copies of messages that the client may not read. It
// returns an error if that leaves nothing.
func (c *Control) hideCopies(ctx context.Context, r *Request) error {
	if !c.HasAuthorizer() {
		return nil
	}
	isRefused, isAnyReadable := false, false
	for i := range c.cfg.Copies {
		copies := &c.cfg.Copies[i]
		for _, filter := range copies.Filters {
			pattern := copies.Prefix + copies.Levels + filter
			if !topics.Overlap(pattern, r.Topic) {
				continue
			}
			sources := copies.sourceOf(narrow(pattern, r.Topic))
			readable, err := c.readablePart(ctx, *r, sources)
			if err != nil {
				return err
			}
			if readable.allowsNone(sources) {
				isRefused = isRefused || copies.isAllOf(r.Topic)
			} else {
				isAnyReadable = true
			}
			if r.Restriction != nil && readable.HasRules() {
				r.Restriction.hide(func(topic string) bool {
					return topics.Match(pattern, topic) && !readable.Allows(copies.sourceOf(topic))
				})
			}
		}
	}
	if isRefused && !isAnyReadable {
		return errSourceDenied
	}
	return nil
}

// readablePart returns which topics of a filter the client of a request may read. It returns an
// error if the Authorizer has not decided.
func (c *Control) readablePart(ctx context.Context, r Request, filter string) (Restriction, error) {
	r.Topic, r.Group, r.Restriction = filter, "", new(Restriction)
	switch err := c.askAuthorizer(context.WithValue(ctx, partKey{}, true), &r); {
	case err == nil:
		return *r.Restriction, nil
	case IsUndecided(ctx, err):
		return Restriction{}, err
	}
	return Suspension, nil
}

type partKey struct{}

// AsksForPart reports whether the broker wants to know which part of a filter a client may read. An
// Authorizer that can should then restrict the request instead of refusing it.
func AsksForPart(ctx context.Context) bool { return ctx.Value(partKey{}) != nil }
