package shoalctl

import (
	"cmp"
	"context"
	"errors"
	"net/http"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (c *ctl) userGroups() *cobra.Command {
	return c.withList("groups", "List, set and delete groups of users", c.listUserGroups,
		c.setUserGroup(), c.deleteUserGroup())
}

func (c *ctl) listUserGroups(name string) *cobra.Command {
	var q api.UserGroupQuery
	cmd := c.command(name+" [SEARCH]", "List the user groups with their access rules",
		func(ctx context.Context, args []string) error {
			q.Search = args[0]
			return listing[api.UserGroup]{
				"/user-groups", &q, &q.Paging, "groups", "GROUP VERSION RULES LIMITS",
				func(g api.UserGroup) []any {
					return []any{
						word(g.Name), word(g.Version), rulesCell(g.Rules), limitsOfGroup(&g),
					}
				},
			}.write(ctx, c)
		})
	limitFlag(cmd, &q.Paging)
	return cmd
}

func (c *ctl) setUserGroup() *cobra.Command {
	var e ruleEdits
	var limits limitEdits
	var version string
	var dryRun bool
	cmd := c.command("set GROUP", "Create a user group, or change its access rules or limits",
		func(ctx context.Context, args []string) error {
			did := "Changed"
			g, err := get[api.UserGroup](ctx, c, "/user-group", api.UserRef{Name: args[0]})
			if exit, ok := errors.AsType[*exitError](err); ok && exit.status == statusNotFound {
				did = "Created"
				g.Name = args[0]
				err = nil
			}
			g.Version = cmp.Or(version, g.Version)
			if err == nil {
				g.Rules, err = e.apply(g.Rules)
			}
			if err != nil {
				return err
			}
			g.Networks = limits.networks.list
			g.Limits = limits.limits(g.Limits)
			if proceed, err := c.preview(ctx, api.UserChange{Group: &g}, dryRun); !proceed {
				return err
			}
			g, err = call[api.UserGroup](ctx, c, http.MethodPost, "/user-group", g)
			if err != nil {
				return err
			}
			return c.done(g, "%s the group %s.", did, word(g.Name))
		})
	e.addFlags(cmd.Flags(), "rule")
	limits.addFlags(cmd)
	versionFlag(cmd, &version)
	dryRunFlag(cmd, &dryRun)
	return cmd
}

func (c *ctl) deleteUserGroup() *cobra.Command {
	cmd := c.command("delete GROUP", "Delete a group that has no members",
		func(ctx context.Context, args []string) error {
			if err := c.confirm(ctx, "delete the group %s", word(args[0])); err != nil {
				return err
			}
			return c.act(ctx, http.MethodDelete, "/user-group", api.UserVersionRef{Name: args[0]},
				"Deleted the group %s.", word(args[0]))
		})
	cmd.Aliases = []string{"remove", "rm"}
	return cmd
}

func (c *ctl) userPolicy() *cobra.Command {
	cmd := c.command("policy", "Show or change what applies to all users",
		func(ctx context.Context, _ []string) error {
			p, err := get[api.UserPolicy](ctx, c, "/user-policy", nil)
			if err != nil {
				return err
			} else if c.json {
				return c.writeJSON(p)
			}
			t := c.table("")
			t.row("Order", word(p.Order))
			t.rulesRows("Rules for all", p.Rules)
			t.row("Anonymous clients", p.Anonymous)
			t.rulesRows("Their rules", p.AnonymousRules)
			t.row("Version", word(p.Version))
			return t.flush()
		})
	cmd.AddCommand(c.setUserPolicy())
	return cmd
}

func (c *ctl) setUserPolicy() (cmd *cobra.Command) {
	var rules, anonymousRules ruleEdits
	var given api.UserPolicy
	var dryRun bool
	cmd = c.command("set", "Change the access rules for all users, their order, or anonymous access",
		func(ctx context.Context, _ []string) error {
			p, err := get[api.UserPolicy](ctx, c, "/user-policy", nil)
			p.Order, p.Version = cmp.Or(given.Order, p.Order), cmp.Or(given.Version, p.Version)
			if cmd.Flags().Changed("anonymous") {
				p.Anonymous = given.Anonymous
			}
			if err == nil {
				p.Rules, err = rules.apply(p.Rules)
			}
			if err == nil {
				p.AnonymousRules, err = anonymousRules.apply(p.AnonymousRules)
			}
			if err != nil {
				return err
			}
			if proceed, err := c.preview(ctx, api.UserChange{Policy: &p}, dryRun); !proceed {
				return err
			}
			p, err = call[api.UserPolicy](ctx, c, http.MethodPost, "/user-policy", p)
			if err != nil {
				return err
			}
			return c.done(p, "Changed the policy.")
		})
	f := cmd.Flags()
	rules.addFlags(f, "rule")
	anonymousRules.addFlags(f, "anonymous-rule")
	f.StringVar(&given.Order, "order", "",
		"which rule decides, by this `order`: deny-wins, as-written or longest-wins")
	f.BoolVar(&given.Anonymous, "anonymous", false,
		"accept clients without a user name; --anonymous=false ends that")
	versionFlag(cmd, &given.Version)
	dryRunFlag(cmd, &dryRun)
	cmd.MarkFlagsOneRequired("rule", "add-rule", "remove-rule", "anonymous-rule",
		"add-anonymous-rule", "remove-anonymous-rule", "order", "anonymous")
	return cmd
}
