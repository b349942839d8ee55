package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/netip"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// usersCall is a request about the built-in users.
type usersCall struct {
	*call
	h     *Handler
	users *builtin.Users
}

// handleBuiltin adds a route that needs Config.BuiltinUsers.
func handleBuiltin[In, Out any](h *Handler, rt route,
	fn func(usersCall, context.Context, In) (Out, error),
) {
	handle(h, rt, func(ctx context.Context, c *call, in In) (out Out, err error) {
		var users *builtin.Users
		if h.cfg.BuiltinUsers != nil {
			users = h.cfg.BuiltinUsers()
		}
		if users == nil {
			return out, failf(http.StatusNotImplemented, "this broker has no built-in users; add a "+
				"source of the type builtin to its file, and name it in the sources of a listener")
		}
		return fn(usersCall{c, h, users}, builtin.By(ctx, c.who.name), in)
	})
}

func (h *Handler) builtinRoutes() {
	handleBuiltin(h, reads("/users", "Search the built-in users"), usersCall.list)
	handleBuiltin(h, changes("POST", "/users", "create user", "Create a user"), usersCall.create)
	handleBuiltin(h, reads("/user", "Describe a user"), usersCall.get)
	handleBuiltin(h, changes("POST", "/user", "change user",
		"Change a user; what is omitted stays as it is"), usersCall.change)
	handleBuiltin(h, changes("DELETE", "/user", "delete user",
		"Delete a user, and disconnect its clients"), usersCall.remove)
	handleBuiltin(h, changes("POST", "/user/password", "set password",
		"Give a user another password, and disconnect its clients"), usersCall.setPassword)
	handleBuiltin(h, reads("/user/access",
		"Say whether a user may publish or subscribe, and by which rule"), usersCall.access)
	handleBuiltin(h, reads("/user-groups", "List the groups of users"), usersCall.groups)
	handleBuiltin(h, reads("/user-group", "Describe a group of users"), usersCall.group)
	handleBuiltin(h, changes("POST", "/user-group", "set user group",
		"Create a group of users, or change it"), usersCall.setGroup)
	handleBuiltin(h, changes("DELETE", "/user-group", "delete user group",
		"Delete a group that has no members"), usersCall.removeGroup)
	handleBuiltin(h, reads("/user-policy", "Describe what applies to all users"), usersCall.policy)
	handleBuiltin(h, changes("POST", "/user-policy", "set user policy",
		"Replace what applies to all users"), usersCall.setPolicy)
	handleBuiltin(h, changes("POST", "/users/preview", "",
		"Say how many clients a change of a user, a group or the policy would affect"), usersCall.preview)

	in := changes("POST", "/users/import", "import users",
		"Import a file of users; if it has mistakes, the error lists them and nothing changes")
	in.long = true
	in.consumes = binary
	in.produces = lines
	handleBuiltin(h, in, usersCall.importFile)
	out := changes("GET", "/users/export", "export users", "Download all users")
	out.long = true
	out.produces = binary
	handleBuiltin(h, out, usersCall.export)
}

// versionOf parses the version in a request, which is otherwise if there is none.
func versionOf(text string, otherwise uint64) (uint64, error) {
	if text == "" {
		return otherwise, nil
	}
	version, err := strconv.ParseUint(text, 10, 63)
	if err != nil {
		return 0, badRequestf("version is %.100q; give the one that you have read", text)
	}
	return version, nil
}

func accessRulesOf(texts []string) ([]acl.Rule, error) {
	return builtin.ParseRules(strings.Join(texts, "\n"))
}

func (c usersCall) userOf(u builtin.User) api.User {
	return api.User{
		Name: u.Name, Groups: u.Groups, Rules: each(u.Rules, builtin.FormatRule),
		Attributes: u.Attributes, MountPoint: u.MountPoint, Superuser: u.Superuser,
		Tenant: u.Tenant, Disabled: u.Disabled, Version: fmt.Sprint(u.Version),
		Networks: each(u.Networks, netip.Prefix.String), Limits: api.UserLimits(u.Limits),
		TenantNote: inventory.Of(c.h.cfg.Broker).Tenancy().Note(u.Tenant),
	}
}

func setIfGiven[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

func setUserFields(u *builtin.User, f *api.UserFields) (err error) {
	setIfGiven(&u.Groups, f.Groups)
	setIfGiven(&u.Attributes, f.Attributes)
	setIfGiven(&u.Tenant, f.Tenant)
	setIfGiven(&u.MountPoint, f.MountPoint)
	setIfGiven(&u.Superuser, f.Superuser)
	setIfGiven(&u.Disabled, f.Disabled)
	if f.Rules != nil {
		u.Rules, err = accessRulesOf(*f.Rules)
	}
	setIfGiven(&u.Limits, (*builtin.Limits)(f.Limits))
	return errors.Join(err, setNetworks(&u.Networks, f.Networks))
}

// setNetworks replaces networks, unless texts is nil.
func setNetworks(networks *[]netip.Prefix, texts *[]string) error {
	if texts == nil {
		return nil
	}
	*networks = nil
	for _, text := range *texts {
		network, err := ipnet.Parse(strings.TrimSpace(text))
		if err != nil {
			return badRequestf("networks: %v", err)
		}
		*networks = append(*networks, network)
	}
	return nil
}

func (c usersCall) list(ctx context.Context, q api.UserQuery) (api.Page[api.User], error) {
	users, next, err := c.users.List(ctx, builtin.ListOptions{
		Prefix: q.Prefix, Search: q.Search, Group: q.Group, Tenant: q.Tenant, After: q.Cursor,
		Limit: q.Limit,
	})
	return api.Page[api.User]{Items: each(users, c.userOf), Next: next}, err
}

func (c usersCall) get(ctx context.Context, in api.UserRef) (api.User, error) {
	u, err := c.users.Get(ctx, in.Name)
	return c.userOf(u), err
}

func (c usersCall) create(ctx context.Context, in api.CreateUserRequest,
) (out api.UserWithPassword, err error) {
	u := builtin.User{Name: in.Name}
	err = setUserFields(&u, &in.UserFields)
	if err == nil {
		u, out.Password, err = c.users.Create(ctx, u, in.Password)
	}
	out.User = c.userOf(u)
	return out, err
}

func (c usersCall) change(ctx context.Context, in api.ChangeUserRequest) (api.User, error) {
	u, err := c.users.Get(ctx, in.Name)
	if err == nil {
		u.Version, err = versionOf(in.Version, 0)
	}
	if err == nil {
		err = setUserFields(&u, &in.UserFields)
	}
	if err == nil {
		u, err = c.users.Update(ctx, u)
	}
	return c.userOf(u), err
}

func (c usersCall) setPassword(ctx context.Context, in api.PasswordRequest,
) (api.UserWithPassword, error) {
	version, err := versionOf(in.Version, shoal.AnyVersion)
	if err != nil {
		return api.UserWithPassword{}, err
	}
	u, generated, err := c.users.SetPassword(ctx, in.Name, version, in.Password)
	return api.UserWithPassword{User: c.userOf(u), Password: generated}, err
}

func (c usersCall) remove(ctx context.Context, in api.UserVersionRef) (nothing, error) {
	version, err := versionOf(in.Version, shoal.AnyVersion)
	if err == nil {
		err = c.users.Delete(ctx, in.Name, version)
	}
	return nothing{}, err
}

func (c usersCall) access(ctx context.Context, q api.AccessQuery) (api.Access, error) {
	r := shoal.AccessRequest{
		ClientID: q.ClientID, Action: shoal.ActionPublish, Topic: q.Topic,
		QoS: packets.QoS(min(q.QoS, 3)), Retain: q.Retain,
	}
	if q.Action == "subscribe" {
		r.Action = shoal.ActionSubscribe
	}
	v, err := c.users.Explain(ctx, q.Name, r)
	out := api.Access{Allowed: v.Allowed, Topic: v.Topic, Reason: v.Reason}
	if v.Rule != nil {
		out.Rule = builtin.FormatRule(*v.Rule)
	}
	return out, err
}

func userGroupOf(g builtin.Group) api.UserGroup {
	out := api.UserGroup{
		Name: g.Name, Rules: each(g.Rules, builtin.FormatRule), Version: fmt.Sprint(g.Version),
	}
	if len(g.Networks) > 0 {
		out.Networks = new(each(g.Networks, netip.Prefix.String))
	}
	if g.Limits != (builtin.Limits{}) {
		out.Limits = new(api.UserLimits(g.Limits))
	}
	return out
}

// changedGroup returns a group as a request wants it. Networks and limits stay unless the request
// has them, so that an application that knows only rules cannot remove them.
func (c usersCall) changedGroup(ctx context.Context, in *api.UserGroup) (builtin.Group, error) {
	g, err := c.users.Group(ctx, in.Name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return g, err
	}
	g.Name = in.Name
	g.Rules, err = accessRulesOf(in.Rules)
	setIfGiven(&g.Limits, (*builtin.Limits)(in.Limits))
	return g, errors.Join(err, setNetworks(&g.Networks, in.Networks))
}

func (c usersCall) groups(ctx context.Context, q api.UserGroupQuery,
) (api.Page[api.UserGroup], error) {
	groups, next, err := c.users.Groups(ctx,
		builtin.ListOptions{Search: q.Search, After: q.Cursor, Limit: q.Limit})
	return api.Page[api.UserGroup]{Items: each(groups, userGroupOf), Next: next}, err
}

func (c usersCall) group(ctx context.Context, in api.UserRef) (api.UserGroup, error) {
	g, err := c.users.Group(ctx, in.Name)
	return userGroupOf(g), err
}

func (c usersCall) setGroup(ctx context.Context, in api.UserGroup) (api.UserGroup, error) {
	g, err := c.changedGroup(ctx, &in)
	if err == nil {
		g.Version, err = versionOf(in.Version, 0)
	}
	if err == nil {
		g, err = c.users.SetGroup(ctx, g)
	}
	return userGroupOf(g), err
}

func (c usersCall) removeGroup(ctx context.Context, in api.UserVersionRef) (nothing, error) {
	version, err := versionOf(in.Version, shoal.AnyVersion)
	if err == nil {
		err = c.users.DeleteGroup(ctx, in.Name, version)
	}
	return nothing{}, err
}

func userPolicyOf(p builtin.Policy) api.UserPolicy {
	return api.UserPolicy{
		Order: p.Order.String(), Rules: each(p.Rules, builtin.FormatRule), Anonymous: p.Anonymous,
		AnonymousRules: each(p.AnonymousRules, builtin.FormatRule), Version: fmt.Sprint(p.Version),
	}
}

func (c usersCall) policy(ctx context.Context, _ nothing) (api.UserPolicy, error) {
	p, err := c.users.Policy(ctx)
	return userPolicyOf(p), err
}

func policyOf(in *api.UserPolicy) (builtin.Policy, error) {
	p := builtin.Policy{Anonymous: in.Anonymous}
	var errs [4]error
	p.Order, errs[0] = acl.ParseOrder(in.Order)
	p.Version, errs[1] = versionOf(in.Version, 0)
	p.Rules, errs[2] = accessRulesOf(in.Rules)
	p.AnonymousRules, errs[3] = accessRulesOf(in.AnonymousRules)
	return p, errors.Join(errs[:]...)
}

func (c usersCall) setPolicy(ctx context.Context, in api.UserPolicy) (api.UserPolicy, error) {
	p, err := policyOf(&in)
	if err == nil {
		p, err = c.users.SetPolicy(ctx, p)
	}
	return userPolicyOf(p), err
}
