package access

import (
	"context"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// ErrMayNotRead refuses a message or a stream that the rights of a client leave out.
var ErrMayNotRead = &errs.Error{
	ReasonCode: packets.NotAuthorized, Reason: "the client may not read this topic",
}

// ErrReservedTopic refuses the topics of the broker, and those of another tenant.
var ErrReservedTopic = &errs.Error{
	ReasonCode: packets.NotAuthorized,
	Reason:     "topics that begin with " + naming.SystemPrefix + " belong to the server",
}

// ErrOutsideMount refuses a topic that is not below the mount point of its client.
var ErrOutsideMount = &errs.Error{
	ReasonCode: packets.NotAuthorized,
	Reason:     `topics that begin with "$" are not for clients with a tenant or a mount point`,
}

// ErrTopicOfServer refuses a message to a topic to which only the broker publishes.
var ErrTopicOfServer = &errs.Error{
	ReasonCode: packets.NotAuthorized, Reason: "the topic belongs to the server",
}

// HasAuthorizer reports whether Funcs.Authorize must be asked.
func (c *Control) HasAuthorizer() bool {
	f := c.cfg.Funcs
	return f.Authorize != nil && (f.AllowsAll == nil || !f.AllowsAll())
}

// Authorize returns an error unless a client may do what it asks for. A panic of the Authorizer
// reaches the caller.
func (c *Control) Authorize(ctx context.Context, r *Request) error {
	if r.Action == ActionSubscribe {
		return c.authorizeReading(ctx, r)
	}
	return c.askAuthorizer(ctx, r)
}

func (c *Control) askAuthorizer(ctx context.Context, r *Request) error {
	if !c.HasAuthorizer() {
		return nil
	}
	c.epoch.awaitWatchers(ctx)
	err := errs.FromAuth(c.cfg.Funcs.Authorize(ctx, *r))
	_ = c.decisions.Result(ctx, err, c.cfg.Log) // only for the status
	if err != nil || r.Restriction == nil {
		return err
	}
	// Such a reader would take a place, and pass over each message for good.
	_, readsStream := naming.ParseStreamFilter(r.Topic)
	if readsStream && c.cfg.HasStreams() && r.Restriction.allowsNone(r.Topic) {
		return ErrMayNotRead
	}
	return nil
}

// Ask is Authorize for a goroutine other than that of the connection. A panic is a refusal.
func (c *Control) Ask(ctx context.Context, r *Request) error {
	return c.cfg.Guard.Ask(func() error { return c.Authorize(ctx, r) })
}

// authorizeReading decides about a subscription, and about the sources of its messages.
func (c *Control) authorizeReading(ctx context.Context, r *Request) error {
	if err := c.authorizeFilter(ctx, r); err != nil {
		return err
	}
	if err := c.hideTenantPresence(ctx, r); err != nil {
		return err
	}
	return c.hideCopies(ctx, r)
}

// authorizeFilter asks the Authorizer, if there is one, about a subscription.
func (c *Control) authorizeFilter(ctx context.Context, r *Request) error {
	isPrivate := IsPrivateGroup(r.Topic)
	if r.Group == "" && !isPrivate {
		return c.askAuthorizer(ctx, r)
	}
	ask := func(ctx context.Context) error { return c.askAuthorizer(ctx, r) }
	// An Authorizer of the program has its rules in code. It sees the topic and the group, so its
	// answer is the rule. It cannot see who else is in a group, though.
	if isPrivate && c.rulesFor(ctx, r) != GroupUnknown {
		ask = GroupPrivate.Require(ask)
	}
	if r.Group == "" {
		return ask(ctx)
	}
	group := topics.Shared{Group: r.Group, Filter: r.Topic}.String()
	if c.cfg.IsOwnGroup(group) ||
		c.cfg.IsProtectedGroup(group) && c.rulesFor(ctx, r) == GroupOpen {
		ask = GroupJoining.Require(ask)
	}
	return ask(ctx)
}

// rulesFor returns what the Authorizer knows about the group of a request.
func (c *Control) rulesFor(ctx context.Context, r *Request) GroupState {
	g := Group{ShareName: r.Group}
	if r.Principal != nil {
		g.Tenant = r.Principal.Tenant
	}
	return GroupStateIn(ctx, c.cfg.Funcs.Authorizer, g)
}

// IsUndecided reports whether an error of the Authorizer means that it has not decided.
func IsUndecided(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errs.IsUndecided(err)
}

// IsRefused reports whether an answer of the program is a decision against the client.
func IsRefused(ctx context.Context, err error) bool { return err != nil && !IsUndecided(ctx, err) }

// StoredRestriction returns the Restriction of a subscription that is restored or has moved.
func (c *Control) StoredRestriction(suspended bool) Restriction {
	if suspended && c.HasAuthorizer() {
		return Suspension
	}
	return Restriction{}
}

// bridgeStates matches the topics on which bridges of mosquitto publish "1" when they have
// connected, and whose will is "0".
const bridgeStates = "$SYS/broker/connection/+/state"

// IsForeign reports whether a TopicName or a TopicFilter is of a tenant that a client may not
// reach, whatever the Authorizer says. p may be nil.
func (c *Control) IsForeign(topic, clientID string, p *Principal) bool {
	if !naming.IsForeign(topic, clientID) {
		return false
	}
	if p.User() == "" || p.Tenant != "" || !slices.ContainsFunc(c.cfg.TenantBridges, p.isNamed) {
		return true
	}
	// Even such a user reaches only the topics that a client of the tenant could use.
	tenant, own := naming.SplitTenant(topic)
	isWithin := (tenant == "+" || naming.CheckTenant(tenant) == nil) && own != "" && own[0] != '$'
	return !isWithin && topic != naming.TenantRoot+"#"
}

// IsReadOnly reports whether no client may publish to a topic, whatever the Authorizer says.
func (c *Control) IsReadOnly(topic string) bool {
	if len(c.cfg.Reserved) > 0 && strings.HasPrefix(topic, "$") {
		if first, _, _ := strings.Cut(topic, "/"); slices.Contains(c.cfg.Reserved, first) {
			return true
		}
	}
	return naming.IsServerTopic(topic) &&
		(c.cfg.ReadOnlySys || !topics.Match(bridgeStates, topic))
}
