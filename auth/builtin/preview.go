package builtin

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// Change is a user, a group or the policy in its proposed state, for [Users.Preview]. Exactly one
// is set. Versions are ignored.
type Change struct {
	User   *User
	Group  *Group
	Policy *Policy
}

// Effect says what a [Change] would do to the clients that have a session, on all nodes. A client
// of another source of users counts too if its user has the name of a built-in one.
type Effect struct {
	Clients      int // to which the change applies, or that it shuts out of a shared group
	Disconnected int // of these, the connected ones that would be disconnected
	Losing       int // of the others, those with a subscription that would no longer be allowed
	// Partial says that there may be more, because a node has not answered or time has run out.
	Partial bool
}

// previewTime is how long Preview looks at clients.
const previewTime = 5 * time.Second

// Preview says which clients a change would affect, and changes nothing. It fails like the change
// itself if that is invalid.
func (u *Users) Preview(ctx context.Context, c Change) (Effect, error) {
	t, err := u.open(ctx)
	if err != nil {
		return Effect{}, err
	}
	if _, err := t.Len(ctx); err != nil { // it waits while this node cannot list the clients
		return Effect{}, err
	}
	p := preview{read: readerOf(t), users: make(map[string]*changedRights)}
	p.changed, err = c.record(ctx, p.read)
	if err != nil {
		return Effect{}, err
	}
	var known bool
	p.groupsBefore, known = u.shares.groups(ctx)
	if !known {
		return Effect{}, context.Cause(ctx)
	}
	p.groupsAfter = u.shares.groupsWith(p.changed)
	limited, cancel := context.WithTimeout(ctx, previewTime)
	defer cancel()
	err = p.count(limited, u.broker.Load().(*shoal.Broker))
	if errors.As(err, new(*shoal.UnansweredError)) || limited.Err() != nil {
		p.Partial = true
		err = ctx.Err()
	}
	return p.Effect, err
}

// record returns the record as it would be stored.
func (c Change) record(ctx context.Context, read reader) (*record, error) {
	var all []*record
	if c.User != nil {
		r, err := read.existing(ctx, userPrefix+c.User.Name)
		if err != nil {
			return nil, err
		}
		r.setUser(c.User)
		all = append(all, r)
	}
	if c.Group != nil {
		r := &record{key: groupPrefix + c.Group.Name, exists: true}
		r.setGroup(c.Group)
		all = append(all, r)
	}
	if c.Policy != nil {
		r := &record{key: policyKey, exists: true}
		r.setPolicy(c.Policy)
		all = append(all, r)
	}
	if len(all) != 1 {
		return nil, invalidf("give one of a user, a group and the policy")
	}
	return all[0], all[0].check(ctx, read)
}

// preview is one call of Preview.
type preview struct {
	Effect
	read    reader
	changed *record
	users   map[string]*changedRights // by name; nil for those that the change does not concern
	// The shared groups that the rules of all users name.
	groupsBefore, groupsAfter access.GroupSet
}

// closesGroup reports whether the change closes a shared group, and so may concern any user.
func (p *preview) closesGroup() bool {
	for g := range p.changed.sharedGroups() {
		if p.groupsBefore.StateOf(g) != access.GroupClosed {
			return true
		}
	}
	return false
}

// changedRights has the permissions of a user before and after a change.
type changedRights struct {
	name          string
	before, after *rights
	// applies says that the changed record is one of the user's, and not only closes a group.
	applies bool
}

// fewClients is up to how many clients are asked for their subscriptions one by one.
const fewClients = 20

func (p *preview) count(ctx context.Context, b *shoal.Broker) error {
	var q shoal.ClientQuery
	if p.changed.isUser() && !p.closesGroup() {
		q.User = p.changed.name()
	}
	staying := make(map[string]*changedRights) // by ClientID
	var failed error
	for client, err := range b.Clients(ctx, q) {
		if err != nil {
			failed = err
			break
		}
		r, err := p.rightsOf(ctx, client.User)
		if err != nil {
			return err
		}
		if r == nil {
			continue
		}
		if r.applies {
			p.Clients++
		}
		if !r.endsLogin(&client) {
			staying[client.ClientID] = r
		} else if client.State == shoal.ClientConnected {
			p.Disconnected++
		}
	}
	queries := []shoal.SubscriptionQuery{{}}
	if len(staying) <= fewClients {
		queries = nil
		for id := range staying {
			queries = append(queries, shoal.SubscriptionQuery{ClientID: id})
		}
	}
	for _, q := range queries {
		for sub, err := range b.Subscriptions(ctx, q) {
			if err != nil && !errors.Is(err, shoal.ErrNoSession) {
				failed = err
			} else if r := staying[sub.ClientID]; r != nil && p.loses(r, &sub) {
				if !r.applies {
					p.Clients++
				}
				p.Losing++
				delete(staying, sub.ClientID)
			}
		}
	}
	return failed
}

// rightsOf returns the permissions of a user, or nil if the change does not concern it.
func (p *preview) rightsOf(ctx context.Context, name string) (*changedRights, error) {
	if r, known := p.users[name]; known {
		return r, nil
	}
	before, err := rightsOf(ctx, p.read, name)
	if err != nil {
		return nil, err
	}
	concerned := false
	after, err := rightsOf(ctx, func(ctx context.Context, key string) (*record, error) {
		if key != p.changed.key {
			return p.read(ctx, key)
		}
		concerned = true
		return p.changed, nil
	}, name)
	p.users[name] = nil
	if err == nil && (concerned || p.closesGroup()) && before.user.exists {
		p.users[name] = &changedRights{name, before, after, concerned}
	}
	return p.users[name], err
}

func (r *changedRights) endsLogin(c *shoal.Client) bool {
	was, now := r.before.user, r.after.user
	if !now.exists || now.disabled || now.tenant != was.tenant || now.mountPoint != was.mountPoint {
		return true
	}
	if c.State != shoal.ClientConnected {
		return false
	}
	before, after := r.before.settings(), r.after.settings()
	return userlimits.ReviewLimits(before.Limits.ForClient(), after.Limits.ForClient()) != nil ||
		!userlimits.Allows(after.Networks, ipnet.OfText(c.Address))
}

// loses reports whether a subscription is allowed before the change, and not after it.
func (p *preview) loses(r *changedRights, sub *shoal.ClientSubscription) bool {
	_, id := shoal.SplitTenant(sub.ClientID) // rules get the names within the tenant
	request := shoal.AccessRequest{
		ClientID: id, Action: shoal.ActionSubscribe, Topic: sub.TopicFilter, QoS: sub.QoS,
	}
	_ = splitTopic(&request) // the broker has checked the filter
	_, request.Topic = shoal.SplitTenant(request.Topic)
	allows := func(by *rights, named access.GroupSet) bool {
		c := acl.Client{UserName: r.name, ClientID: id, Attributes: by.user.attributes}
		group := named.StateOf(by.groupOf(&request))
		return by.user.superuser ||
			!by.isKeptOut(group, c, &request) && by.compile().For(c).Decide(&request) == acl.Allowed
	}
	return allows(r.before, p.groupsBefore) && !allows(r.after, p.groupsAfter)
}
