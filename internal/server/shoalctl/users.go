package shoalctl

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/base/textfile"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) users() *cobra.Command {
	cmd := c.withList("users", "Manage the built-in users of MQTT clients", c.listUsers,
		c.showUser(), c.addUser(), c.editUser(), c.setPassword(), c.disableUser("disable"),
		c.disableUser("enable"), c.deleteUser(), c.checkAccess(), c.userGroups(), c.userPolicy(),
		c.importUsers(), c.exportUsers())
	cmd.Example = `  shoalctl users add sensor-17 --rule 'allow publish sensors/%u/#'
  shoalctl users check sensor-17 publish sensors/sensor-17/temperature
  shoalctl users edit sensor-17 --networks 192.0.2.0/24 --connections 2
  shoalctl users import devices.csv --generate-passwords passwords.csv`
	return cmd
}

func (c *ctl) listUsers(name string) *cobra.Command {
	var q api.UserQuery
	cmd := c.command(name+" [SEARCH]", "List the users", func(ctx context.Context, args []string) error {
		q.Search = args[0]
		return listing[api.User]{
			"/users", &q, &q.Paging, "users", "USER FLAGS GROUPS MOUNT TENANT RULES",
			func(u api.User) []any {
				return []any{
					word(u.Name), flags(map[string]bool{"disabled": u.Disabled, "superuser": u.Superuser}),
					word(strings.Join(u.Groups, ",")), word(u.MountPoint), word(u.Tenant),
					rulesCell(u.Rules),
				}
			},
		}.write(ctx, c)
	})
	cmd.Flags().StringVar(&q.Group, "group", "", "only the members of this `group`")
	cmd.Flags().StringVar(&q.Prefix, "prefix", "", "only names that start with this `text`")
	c.tenantFlag(cmd, &q.Tenant, "only those of this `tenant`")
	limitFlag(cmd, &q.Paging)
	return cmd
}

func rulesCell(rules []string) string {
	if len(rules) == 0 {
		return "-"
	}
	return sentence(strings.Join(rules, "; "))
}

// rulesRows adds a row for each rule.
func (t table) rulesRows(label string, rules []string) {
	if len(rules) == 0 {
		t.row(label, "-")
	}
	for _, rule := range rules {
		t.row(label, escaped(rule))
		label = ""
	}
}

func (c *ctl) showUser() *cobra.Command {
	return c.command("show USER", "Describe a user", func(ctx context.Context, args []string) error {
		u, err := get[api.User](ctx, c, "/user", api.UserRef{Name: args[0]})
		if err != nil {
			return err
		} else if c.json {
			return c.writeJSON(u)
		}
		t := c.table("")
		t.row("User", quoted(u.Name))
		t.row("Disabled", u.Disabled)
		t.row("Superuser", u.Superuser)
		t.row("Groups", quoted(strings.Join(u.Groups, ",")))
		t.row("Tenant", quoted(u.Tenant))
		if u.TenantNote != "" {
			t.row("", sentence(u.TenantNote))
		}
		t.row("Mount point", quoted(u.MountPoint))
		for _, name := range slices.Sorted(maps.Keys(u.Attributes)) {
			t.row("Attribute", quoted(name)+" = "+quoted(u.Attributes[name]))
		}
		t.row("Own limits", limitsText(u.Networks, u.Limits))
		for _, name := range u.Groups {
			// A group that cannot be read must not hide the user.
			g, err := get[api.UserGroup](ctx, c, "/user-group", api.UserRef{Name: name})
			if err == nil && (g.Limits != nil || g.Networks != nil) {
				t.row("Limits of a group", quoted(name)+": "+limitsOfGroup(&g))
			}
		}
		t.rulesRows("Rules", u.Rules)
		t.row("Version", word(u.Version))
		return t.flush()
	})
}

// ruleEdits are the flags that change a list of rules.
type ruleEdits struct{ set, add, remove []string }

func (e *ruleEdits) addFlags(f *pflag.FlagSet, name string) {
	f.StringArrayVar(&e.set, name, nil, "replace all with this `rule`, such as 'allow both a/%u/#'; "+
		"repeat it for more, or give '' for none")
	f.StringArrayVar(&e.add, "add-"+name, nil, "add this `rule` at the end")
	f.StringArrayVar(&e.remove, "remove-"+name, nil, "remove this `rule`")
}

func (e *ruleEdits) apply(rules []string) ([]string, error) {
	if e.set != nil {
		rules = e.set
	}
	gone, err := builtin.ParseRules(strings.Join(e.remove, "\n"))
	if err != nil {
		return nil, exitf(statusUsage, "%v", err)
	}
	for _, rule := range gone {
		i := slices.Index(rules, builtin.FormatRule(rule))
		if i < 0 {
			return nil, exitf(statusNotFound, "there is no rule %q", builtin.FormatRule(rule))
		}
		rules = slices.Delete(rules, i, i+1)
	}
	return append(append([]string{}, rules...), e.add...), nil
}

// userEdits are the flags that set the fields of a user.
type userEdits struct {
	flags               *pflag.FlagSet
	rules               ruleEdits
	limits              limitEdits
	groups, attributes  []string
	tenant, mountPoint  string
	superuser, noTenant bool
}

func (e *userEdits) addFlags(f *pflag.FlagSet) {
	e.flags = f
	f.StringSliceVar(&e.groups, "groups", nil, "all its `groups`, with commas; '' for none")
	f.StringArrayVar(&e.attributes, "attribute", nil, "`name=value` for rules with %{name}; "+
		"name= removes it")
	f.Var((*tenantName)(&e.tenant), "tenant", "its `tenant`")
	f.StringVar(&e.mountPoint, "mount-point", "", "`prefix` of all its topics")
	f.BoolVar(&e.superuser, "superuser", false, "allow everything; --superuser=false ends that")
}

// fields returns those that the flags change in u.
func (e *userEdits) fields(u *api.User) (f api.UserFields, _ error) {
	rules, err := e.rules.apply(u.Rules)
	if err != nil {
		return f, err
	}
	if len(e.rules.set)+len(e.rules.add)+len(e.rules.remove) > 0 {
		f.Rules = &rules
	}
	if e.flags.Changed("groups") {
		f.Groups = new(append([]string{}, e.groups...))
	}
	if e.flags.Changed("tenant") || e.noTenant {
		f.Tenant = &e.tenant
	}
	if e.flags.Changed("mount-point") {
		f.MountPoint = &e.mountPoint
	}
	if e.flags.Changed("superuser") {
		f.Superuser = &e.superuser
	}
	f.Networks = e.limits.networks.list
	f.Limits = e.limits.limits(&u.Limits)
	attributes := make(map[string]string)
	maps.Copy(attributes, u.Attributes)
	for _, pair := range e.attributes {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return f, exitf(statusUsage, "--attribute is %q; write name=value", pair)
		}
		attributes[name] = value
		f.Attributes = &attributes
		if value == "" {
			delete(attributes, name)
		}
	}
	return f, nil
}

// passwordFlag adds the flag for a chosen password, and returns a function that reads it. There is
// no flag for the password itself, which other users of the machine could see.
func (c *ctl) passwordFlag(cmd *cobra.Command) (read func() (string, error)) {
	path := cmd.Flags().String("password-file", "",
		"`file` with a chosen password, or - for standard input (default: generate one)")
	return func() (string, error) {
		if !cmd.Flags().Changed("password-file") {
			return "", nil
		}
		f, err := c.open(*path)
		if err != nil {
			return "", err
		}
		defer func() { _ = f.Close() }()
		data, err := io.ReadAll(io.LimitReader(f, 1<<18))
		password := strings.TrimRight(textfile.Decode(data), "\n")
		if err == nil && (password == "" || strings.Contains(password, "\n")) {
			return "", exitf(statusUsage, "--password-file must have one line with the password")
		}
		return password, err
	}
}

// donePassword writes a generated password alone to standard output, so that a script can take it.
func (c *ctl) donePassword(u api.UserWithPassword, did string) error {
	if c.json || u.Password == "" {
		return c.done(u, "%s %s.", did, word(u.Name))
	}
	c.note("%s %s. Its password is shown only this once:", did, word(u.Name))
	return c.done(u, "%s", escaped(u.Password))
}

func (c *ctl) addUser() *cobra.Command {
	var e userEdits
	var password func() (string, error)
	cmd := c.command("add NAME", "Create a user, and write its generated password",
		func(ctx context.Context, args []string) (err error) {
			r := api.CreateUserRequest{Name: args[0]}
			r.UserFields, err = e.fields(new(api.User))
			if err != nil {
				return err
			}
			r.Password, err = password()
			if err != nil {
				return err
			}
			u, err := call[api.UserWithPassword](ctx, c, http.MethodPost, "/users", r)
			if err != nil {
				return err
			}
			return c.donePassword(u, "Created the user")
		})
	cmd.Aliases = []string{"create"}
	e.addFlags(cmd.Flags())
	e.limits.addFlags(cmd)
	cmd.Flags().StringArrayVar(&e.rules.set, "rule", nil,
		"a `rule` such as 'allow publish sensors/%u/#'; repeat it for more")
	password = c.passwordFlag(cmd)
	return cmd
}

func versionFlag(cmd *cobra.Command, version *string) {
	cmd.Flags().StringVar(version, "if-version", "", "fail unless it still has this `version`")
}

// changeUser reads a user, and sends the fields that change returns, unless somebody else has
// changed the user in between. version replaces the one that was read, if it is not empty.
func (c *ctl) changeUser(ctx context.Context, name, version, did string, dryRun bool,
	change func(*api.User) (api.UserFields, error),
) error {
	u, err := get[api.User](ctx, c, "/user", api.UserRef{Name: name})
	if err != nil {
		return err
	}
	r := api.ChangeUserRequest{Name: name, Version: cmp.Or(version, u.Version)}
	r.UserFields, err = change(&u)
	if err != nil {
		return err
	}
	fields := &api.NamedUserFields{Name: name, UserFields: r.UserFields}
	if proceed, err := c.preview(ctx, api.UserChange{User: fields}, dryRun); !proceed {
		return err
	}
	u, err = call[api.User](ctx, c, http.MethodPost, "/user", r)
	if err != nil {
		return err
	}
	return c.done(u, "%s the user %s.", did, word(name))
}

func (c *ctl) editUser() *cobra.Command {
	var e userEdits
	var version string
	var dryRun bool
	cmd := c.command("edit USER", "Change a user; connected clients get their new permissions at once",
		func(ctx context.Context, args []string) error {
			return c.changeUser(ctx, args[0], version, "Changed", dryRun, e.fields)
		})
	e.addFlags(cmd.Flags())
	e.rules.addFlags(cmd.Flags(), "rule")
	cmd.Flags().BoolVar(&e.noTenant, "no-tenant", false, "take it out of its tenant")
	cmd.MarkFlagsMutuallyExclusive("tenant", "no-tenant")
	versionFlag(cmd, &version)
	dryRunFlag(cmd, &dryRun)
	limits := e.limits.addFlags(cmd)
	cmd.MarkFlagsOneRequired(append(limits, "rule", "add-rule", "remove-rule", "groups", "attribute",
		"mount-point", "superuser", "tenant", "no-tenant")...)
	return cmd
}

func (c *ctl) disableUser(verb string) *cobra.Command {
	short := "Let a disabled user connect again"
	did := "Enabled"
	disabled := verb == "disable"
	if disabled {
		short, did = "Disconnect and refuse the clients of a user", "Disabled"
	}
	return c.command(verb+" USER", short, func(ctx context.Context, args []string) error {
		return c.changeUser(ctx, args[0], "", did, false, func(*api.User) (api.UserFields, error) {
			return api.UserFields{Disabled: &disabled}, nil
		})
	})
}

func (c *ctl) setPassword() *cobra.Command {
	var r api.PasswordRequest
	var password func() (string, error)
	cmd := c.command("password USER", "Give a user another password, and disconnect its clients",
		func(ctx context.Context, args []string) (err error) {
			r.Name = args[0]
			c.noteDisconnects(ctx, r.Name)
			err = c.confirm(ctx, "replace the password of %s and disconnect it", word(r.Name))
			if err == nil {
				r.Password, err = password()
			}
			if err != nil {
				return err
			}
			u, err := call[api.UserWithPassword](ctx, c, http.MethodPost, "/user/password", r)
			if err != nil {
				return err
			}
			return c.donePassword(u, "Replaced the password of")
		})
	password = c.passwordFlag(cmd)
	versionFlag(cmd, &r.Version)
	return cmd
}

func (c *ctl) deleteUser() *cobra.Command {
	var r api.UserVersionRef
	cmd := c.command("delete USER", "Delete a user, and disconnect its clients",
		func(ctx context.Context, args []string) error {
			r.Name = args[0]
			c.noteDisconnects(ctx, r.Name)
			if err := c.confirm(ctx, "delete the user %s", word(r.Name)); err != nil {
				return err
			}
			return c.act(ctx, http.MethodDelete, "/user", r, "Deleted the user %s.", word(r.Name))
		})
	cmd.Aliases = []string{"remove", "rm"}
	versionFlag(cmd, &r.Version)
	return cmd
}

func (c *ctl) checkAccess() *cobra.Command {
	var q api.AccessQuery
	cmd := c.command("check USER ACTION TOPIC",
		"Say whether a user may publish or subscribe, and by which rule",
		func(ctx context.Context, args []string) error {
			q.Name = args[0]
			q.Action = args[1]
			q.Topic = args[2]
			a, err := get[api.Access](ctx, c, "/user/access", q)
			if err != nil {
				return err
			}
			text := fmt.Sprintf("%s %s: %s", q.Action, word(a.Topic), sentence(a.Reason))
			if a.Allowed {
				return c.done(a, "Allowed to %s", text)
			}
			if err := c.done(a, "NOT allowed to %s", text); err != nil {
				return err
			}
			return exitf(statusAttention, "")
		})
	cmd.Long = cmd.Short + ".\n\nACTION is publish or subscribe. TOPIC is what the client sends, " +
		"without its mount point. The USER '' stands for anonymous clients. The exit status is 6 if " +
		"it is not allowed.\n\nThe command does not know the client's listener. If that has a mount " +
		"point, add it to TOPIC."
	cmd.Flags().IntVar(&q.QoS, "qos", 0, "`QoS` of the message or the subscription")
	cmd.Flags().BoolVar(&q.Retain, "retain", false, "the message is retained")
	cmd.Flags().StringVar(&q.ClientID, "client", "", "a `ClientID`, for rules with %c")
	return cmd
}
