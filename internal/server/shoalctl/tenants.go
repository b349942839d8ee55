package shoalctl

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal/internal/base/textfile"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/tenants"
)

func (c *ctl) tenants() *cobra.Command {
	cmd := c.withList("tenants", "List, limit, suspend and delete tenants", c.listTenants,
		c.showTenant(), c.setTenant(), c.suspendTenant(), c.resumeTenant(), c.deleteTenant())
	cmd.Aliases = []string{"tenant"}
	cmd.Example = `  shoalctl tenants set acme --connections 500 --queued-bytes 64MiB
  shoalctl tenants show acme
  shoalctl clients --tenant acme`
	return cmd
}

func amount(n int64, isSize bool) string {
	if isSize {
		return size(n)
	}
	return strconv.FormatInt(n, 10)
}

// usedOf returns the usage of something, and its limit if there is one.
func usedOf(used, limit int64, isSize bool) string {
	if limit == tenants.Unlimited {
		return amount(used, isSize)
	}
	return amount(used, isSize) + "/" + amount(limit, isSize)
}

func (c *ctl) listTenants(name string) *cobra.Command {
	var q api.TenantQuery
	cmd := c.command(name+" [PREFIX]", "List the tenants, with what they use of their limits",
		func(ctx context.Context, args []string) error {
			q.Prefix = args[0]
			return listing[api.Tenant]{
				"/tenants", &q, &q.Paging, "tenants",
				"TENANT STATE CONNECTIONS SESSIONS SUBS QUEUED RETAINED DELAYED RECEIVED SENT",
				func(t api.Tenant) []any {
					u, most := &t.Usage, &t.Effective
					return []any{
						word(t.Name), t.State, usedOf(u.Connections, most.Connections, false),
						usedOf(u.Sessions, most.Sessions, false),
						usedOf(u.Subscriptions, most.Subscriptions, false),
						usedOf(u.QueuedBytes, most.QueuedBytes, true),
						usedOf(u.RetainedMessages, most.RetainedMessages, false),
						usedOf(u.DelayedMessages, most.DelayedMessages, false),
						t.Traffic.MessagesReceived, t.Traffic.MessagesSent,
					}
				},
			}.write(ctx, c)
		})
	limitFlag(cmd, &q.Paging)
	return cmd
}

// tenantLimit is one of the limits of a tenant.
type tenantLimit struct {
	flag           string
	used           *int64 // nil for a rate
	own, effective int64
	change         **int64
}

func (l *tenantLimit) isSize() bool { return strings.Contains(l.flag, "bytes") }

// limitsOf returns the limits of t, each with its field in change.
func limitsOf(t *api.Tenant, change *api.TenantChange) []tenantLimit {
	u, own, most := &t.Usage, &t.Limits, &t.Effective
	return []tenantLimit{
		{"connections", &u.Connections, own.Connections, most.Connections, &change.Connections},
		{"sessions", &u.Sessions, own.Sessions, most.Sessions, &change.Sessions},
		{
			"subscriptions", &u.Subscriptions, own.Subscriptions, most.Subscriptions,
			&change.Subscriptions,
		},
		{"queued-bytes", &u.QueuedBytes, own.QueuedBytes, most.QueuedBytes, &change.QueuedBytes},
		{
			"retained-messages", &u.RetainedMessages, own.RetainedMessages, most.RetainedMessages,
			&change.RetainedMessages,
		},
		{
			"retained-bytes", &u.RetainedBytes, own.RetainedBytes, most.RetainedBytes,
			&change.RetainedBytes,
		},
		{
			"delayed-messages", &u.DelayedMessages, own.DelayedMessages, most.DelayedMessages,
			&change.DelayedMessages,
		},
		{
			"delayed-bytes", &u.DelayedBytes, own.DelayedBytes, most.DelayedBytes,
			&change.DelayedBytes,
		},
		{
			"messages-per-second", nil, own.MessagesPerSecond, most.MessagesPerSecond,
			&change.MessagesPerSecond,
		},
		{"bytes-per-second", nil, own.BytesPerSecond, most.BytesPerSecond, &change.BytesPerSecond},
	}
}

func (c *ctl) showTenant() *cobra.Command {
	cmd := c.command("show TENANT", "Describe a tenant: limits, usage and traffic",
		func(ctx context.Context, args []string) error {
			t, err := get[api.Tenant](ctx, c, "/tenant", api.TenantRef{Name: args[0]})
			if err == nil {
				err = c.writeTenant(&t)
			}
			if err == nil && len(t.Unanswered) > 0 {
				return exitf(statusAttention, "the numbers are incomplete, because %s did not answer: %s",
					t.Unanswered[0].Node, t.Unanswered[0].Reason)
			}
			return err
		})
	cmd.Aliases = []string{"get", "describe"}
	return cmd
}

func (c *ctl) writeTenant(tenant *api.Tenant) error {
	if c.json {
		return c.writeJSON(tenant)
	}
	t := c.table("")
	t.row("Tenant", quoted(tenant.Name))
	t.row("State", tenant.State)
	if tenant.Problem != "" {
		t.row("Problem", sentence(tenant.Problem))
	}
	n := &tenant.Traffic
	t.row("From its clients",
		fmt.Sprintf("%d messages, %d bytes", n.MessagesReceived, n.BytesReceived))
	t.row("To its clients", fmt.Sprintf("%d messages, %d bytes", n.MessagesSent, n.BytesSent))
	t.row()
	t.row("LIMIT", "USED", "MAXIMUM")
	for _, l := range limitsOf(tenant, new(api.TenantChange)) {
		used, most := "-", "unlimited"
		if l.used != nil {
			used = amount(*l.used, l.isSize())
		}
		if l.effective != tenants.Unlimited {
			most = amount(l.effective, l.isSize())
		}
		if l.own == 0 {
			most += " (default)"
		}
		t.row(l.flag, used, most)
	}
	return t.flush()
}

// Set implements pflag.Value.
func (l *tenantLimit) Set(text string) error {
	n, err := textfile.Limit(text, l.isSize())
	switch {
	case text == "default":
		n = 0
	case text == "unlimited":
		n = tenants.Unlimited
	case err != nil:
		return fmt.Errorf("it %w, or default, or unlimited", err)
	}
	*l.change = &n
	return nil
}

// String implements pflag.Value.
func (*tenantLimit) String() string { return "" }

// Type implements pflag.Value.
func (l *tenantLimit) Type() string {
	if l.isSize() {
		return "size"
	}
	return "number"
}

func (c *ctl) setTenant() *cobra.Command {
	var change api.TenantChange
	cmd := c.command("set TENANT", "Create a tenant, or change some of its limits; each may also be "+
		"default or unlimited", func(ctx context.Context, args []string) error {
		change.Name = args[0]
		// If this fails for a tenant that exists, so does the change.
		before, err := get[api.Tenant](ctx, c, "/tenant", api.TenantRef{Name: change.Name})
		isNew := err != nil || before.State == string(tenants.Deleted)
		most := change.QueuedBytes
		if most != nil && *most > 0 && *most < before.Usage.QueuedBytes {
			err := c.confirm(ctx, "drop messages from the longest queues of the tenant %s, whose "+
				"queues have %s, with a limit of %s", word(change.Name), size(before.Usage.QueuedBytes),
				size(*most))
			if err != nil {
				return err
			}
		}
		t, err := call[api.Tenant](ctx, c, http.MethodPost, "/tenant", change)
		if err != nil {
			return err
		}
		if isNew && !c.json {
			if err := c.done(t, "Created the tenant %s.", word(t.Name)); err != nil {
				return err
			}
		}
		return c.writeTenant(&t)
	})
	words := cobra.FixedCompletions([]string{"default", "unlimited"}, noFiles)
	for _, l := range limitsOf(new(api.Tenant), &change) {
		cmd.Flags().Var(&l, l.flag, "most "+strings.ReplaceAll(l.flag, "-", " "))
		completeFlag(cmd, l.flag, words)
	}
	return cmd
}

func (c *ctl) suspendTenant() *cobra.Command {
	return c.command("suspend TENANT", "Disconnect and refuse the clients of a tenant; its data stays",
		func(ctx context.Context, args []string) error {
			_, err := get[api.Tenant](ctx, c, "/tenant", api.TenantRef{Name: args[0]})
			if err == nil {
				err = c.confirm(ctx, "disconnect and refuse all clients of the tenant %s", word(args[0]))
			}
			if err != nil {
				return err
			}
			return c.act(ctx, http.MethodPost, "/tenant/suspend", api.TenantRef{Name: args[0]},
				"Suspended the tenant %s.", word(args[0]))
		})
}

func (c *ctl) resumeTenant() *cobra.Command {
	return c.command("resume TENANT", "Let the clients of a suspended tenant connect again",
		func(ctx context.Context, args []string) error {
			return c.act(ctx, http.MethodPost, "/tenant/resume", api.TenantRef{Name: args[0]},
				"Resumed the tenant %s.", word(args[0]))
		})
}

func (c *ctl) deleteTenant() *cobra.Command {
	cmd := c.command("delete TENANT", "Delete a tenant with its sessions, messages and built-in users",
		func(ctx context.Context, args []string) error {
			ref := api.TenantRef{Name: args[0]}
			t, err := get[api.Tenant](ctx, c, "/tenant", ref)
			if err == nil {
				err = c.confirm(ctx, "delete the tenant %s, with %s, %s, %s, its built-in users and "+
					"its counts of traffic", word(t.Name), counted(int(t.Usage.Sessions), "session"),
					counted(int(t.Usage.RetainedMessages), "retained message"),
					counted(int(t.Usage.DelayedMessages), "delayed message"))
			}
			if err != nil {
				return err
			}
			stop := c.progress(func() string { return "Deleting" })
			t, err = call[api.Tenant](ctx, c, http.MethodDelete, "/tenant", ref)
			stop()
			switch {
			case err != nil:
				return err
			case t.State != string(tenants.Deleting):
				return c.done(t, "Deleted the tenant %s.", word(t.Name))
			}
			err = c.done(t, "The deletion of the tenant %s goes on; \"shoalctl tenants show\" follows it.",
				word(t.Name))
			if err != nil {
				return err
			}
			return exitf(statusAttention, "%s", t.Problem)
		})
	cmd.Aliases = []string{"remove", "rm"}
	cmd.Long = cmd.Short + ".\n\n" + aboutDeletingTenants
	return cmd
}
