package builtin

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// Verdict is the result of [Users.Explain].
type Verdict struct {
	Allowed bool
	// Topic is what the rules were applied to: the topic of the request behind the mount point.
	Topic string
	// Rule is the rule that decides, or nil if none does.
	Rule *acl.Rule
	// Reason says in a sentence why, and whose rule it is.
	Reason string
}

// Explain says whether a user may do what r describes, and by which rule. r.Topic is the topic as
// the client sends it, and r.Principal is ignored. The name "" stands for anonymous clients.
func (u *Users) Explain(ctx context.Context, name string, r shoal.AccessRequest) (Verdict, error) {
	t, err := u.open(ctx)
	if err != nil {
		return Verdict{}, err
	}
	if err := splitTopic(&r); err != nil {
		return Verdict{}, invalidf("%v", err)
	}
	if f, ok := naming.ParseStreamFilter(r.Topic); ok && r.Action == shoal.ActionSubscribe {
		r.Topic = f.Right(f.Topics)
	}
	rights, err := rightsOf(ctx, readerOf(t), name)
	if err != nil {
		return Verdict{}, err
	}
	user := rights.user
	if user.mountPoint != "" {
		r.Topic = strings.TrimSuffix(user.mountPoint, "/") + "/" + r.Topic
	}
	v := Verdict{Topic: r.Topic}
	tenantRefused := inventory.Of(u.broker.Load().(*shoal.Broker)).Tenancy().WhyRefused(user.tenant)
	switch {
	case !user.exists && name != "":
		return Verdict{}, failf(fs.ErrNotExist, "%s does not exist", user)
	case !user.exists:
		v.Reason = "the policy accepts no anonymous clients"
	case user.disabled:
		v.Reason = "the user is disabled"
	case tenantRefused != "":
		v.Reason = tenantRefused
	case user.tenant != "" && (topics.Match("$SYS/#", r.Topic) || topics.Match("$shoal/#", r.Topic)):
		v.Reason = fmt.Sprintf("the user is of the tenant %q, and has only the topics of that; name "+
			"one as its clients do", user.tenant)
	case r.Action == shoal.ActionPublish && topics.Match("$SYS/#", r.Topic) &&
		!topics.Match("$SYS/broker/connection/+/state", r.Topic):
		v.Reason = "only the broker publishes below $SYS"
	case user.superuser:
		v.Allowed = true
		v.Reason = "the user is a superuser"
	case userlimits.RefusesWildcards(user.attributes, &r):
		v.Reason = "the user's attribute " + userlimits.WildcardsAttribute + " is false"
	case rights.missing != nil:
		v.Reason = fmt.Sprintf("%s of the user does not exist", rights.missing)
	default:
		c := acl.Client{UserName: name, ClientID: r.ClientID, Attributes: user.attributes}
		group, known := u.shares.stateOf(ctx, rights.groupOf(&r))
		if !known {
			return Verdict{}, context.Cause(ctx)
		}
		rights.explain(&v, c, &r)
		if rights.isKeptOut(group, c, &r) {
			if v.Allowed || v.Rule == nil {
				v = Verdict{Topic: r.Topic, Reason: fmt.Sprintf("rules name the shared group %q, and "+
					"none of them allows this user to join it with that filter", r.Group)}
			}
		} else if !v.Allowed && u.cfg.FilterOnDelivery && r.Action == shoal.ActionSubscribe {
			v.Reason += "; the subscription is accepted, but gets only the topics that rules allow"
		}
	}
	return v, nil
}

// splitTopic checks a request, and moves the ShareName of a shared subscription to its Group.
func splitTopic(r *shoal.AccessRequest) error {
	switch {
	case r.QoS > 2:
		return invalidf("the QoS must be 0, 1 or 2")
	case r.Action == shoal.ActionPublish:
		r.Group = ""
		return topics.ValidateName(r.Topic)
	case r.Action != shoal.ActionSubscribe:
		return invalidf("the action must be publish or subscribe")
	}
	if err := topics.ValidateFilter(r.Topic); err != nil {
		return err
	}
	if share, ok, _ := topics.ParseShare(r.Topic); ok {
		r.Topic = share.Filter
		r.Group = share.Group
	}
	return nil
}

// isKeptOut reports whether a request is for a closed shared group that the user may not join.
func (r *rights) isKeptOut(group access.GroupState, c acl.Client, request *shoal.AccessRequest,
) bool {
	return group == access.GroupClosed && r.compile().For(c).Joins(request) != acl.Allowed
}

// groupOf returns the shared group that the user asks to join.
func (r *rights) groupOf(request *shoal.AccessRequest) access.Group {
	return access.Group{Tenant: r.user.tenant, ShareName: request.Group}
}

// explain decides as for a client, and then finds the rule that alone would decide the same.
func (r *rights) explain(v *Verdict, c acl.Client, request *shoal.AccessRequest) {
	decision := r.compile().For(c).Decide(request)
	v.Allowed = decision == acl.Allowed
	v.Reason = "no rule allows it"
	if decision == acl.NoMatch {
		if c.ClientID == "" && slices.ContainsFunc(r.lists, (*record).usesClientID) {
			v.Reason += "; rules with %c allow something only if you name a ClientID"
		}
		return
	}
	longest := -1
	for _, from := range r.lists {
		for _, rule := range from.rules {
			alone := apply(rule, c)
			if alone.Decide(request) != decision || !v.Allowed && alone.Denial(request) == "" {
				continue
			}
			readable := alone.Readable(request)
			length := len(readable[len(readable)-1].Filter)
			if v.Rule == nil || r.order == acl.LongestWins && length > longest {
				v.Rule = &rule
				longest = length
				v.Reason = fmt.Sprintf("%s has the rule: %s", from, FormatRule(rule))
			}
		}
	}
}

func (r *record) usesClientID() bool { return slices.ContainsFunc(r.rules, usesClientID) }

func usesClientID(r acl.Rule) bool {
	return strings.Contains(strings.ReplaceAll(r.Filter, "%%", ""), "%c")
}

// apply returns one stored rule for a client.
func apply(rule acl.Rule, c acl.Client) *acl.Access {
	list, _ := acl.Compile(acl.AsWritten, []acl.Rule{rule}) // it was checked
	return list.For(c)
}
