package shoalctl

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/tenants"
)

// namingFlags are the flags whose values are ClientIDs, topics or filters.
var namingFlags = []string{"client", "publisher", "topic", "filter", "response-topic"}

// inTenant gives a command the flag --tenant. With it, the arguments CLIENT, TOPIC and FILTER and
// the namingFlags are names within that tenant, as its clients use them.
func (c *ctl) inTenant(cmd *cobra.Command) *cobra.Command {
	c.tenantFlag(cmd, &c.tenant, "use ClientIDs and topics within this `tenant`")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("tenant") {
			return run(cmd, args)
		}
		for _, name := range namingFlags {
			if f := cmd.Flags().Lookup(name); f != nil && f.Changed {
				_ = f.Value.Set(c.fullName(name, f.Value.String())) // it takes any text
			}
		}
		return run(cmd, c.fullArguments(strings.Fields(cmd.Use)[1:], args))
	}
	return cmd
}

func (c *ctl) tenantFlag(cmd *cobra.Command, tenant *string, usage string) {
	cmd.Flags().Var((*tenantName)(tenant), "tenant", usage)
	completeFlag(cmd, "tenant", c.complete("TENANT"))
}

// noteTenant says so if the tenant that a command has named with --tenant is not active. A mistyped
// or suspended tenant would otherwise look like one without clients. failure is the command's.
func (c *ctl) noteTenant(ctx context.Context, cmd *cobra.Command, failure error) {
	flag := cmd.Flags().Lookup("tenant")
	answered := failure == nil || hasStatus(failure, statusNotFound) ||
		hasStatus(failure, statusAttention)
	if flag == nil || !flag.Changed || c.conn == nil || !answered || ctx.Err() != nil {
		return
	}
	name := flag.Value.String()
	t, err := get[api.Tenant](ctx, c, "/tenant", api.TenantRef{Name: name})
	switch {
	case hasStatus(err, statusNotFound):
		c.note("The tenant %s has no limits of its own, no sessions and no traffic; unless it is new, "+
			"check its name.", word(name))
	case err == nil && t.State != string(tenants.Active):
		c.note("The tenant %s has the state %s, so its clients are refused.", word(name), word(t.State))
	}
}

func hasStatus(err error, status int) bool {
	exit, ok := errors.AsType[*exitError](err)
	return ok && exit.status == status
}

// tenantName is the value of --tenant. It refuses the empty one, so that a variable that is not set
// does not turn a command into one for no tenant, or for all.
type tenantName string

// Set implements pflag.Value.
func (n *tenantName) Set(text string) error {
	*n = tenantName(text)
	return shoal.CheckTenant(text)
}

// String implements pflag.Value.
func (n *tenantName) String() string { return string(*n) }

// Type implements pflag.Value.
func (*tenantName) Type() string { return "string" }

// fullArguments applies fullName to the arguments of a command. kinds are their words in its usage.
func (c *ctl) fullArguments(kinds, args []string) []string {
	args = append(slices.Clone(args), make([]string, len(kinds)-len(args))...)
	for i, kind := range kinds {
		switch kind {
		case "CLIENT":
			args[i] = c.fullName("client", args[i])
		case "TOPIC", "[TOPIC]", "FILTER":
			args[i] = c.fullName("topic", args[i])
		case "[FILTER]":
			args[i] = c.fullName("filter", cmp.Or(args[i], "#"))
		}
	}
	return args
}

// fullName returns the broker's name for one within the tenant. kind is one of namingFlags.
func (c *ctl) fullName(kind, own string) string {
	prefix := shoal.TenantPrefix(c.tenant)
	if kind == "client" || kind == "publisher" {
		return prefix + own
	}
	levels := strings.SplitN(own, "/", 3)
	if len(levels) == 3 && (levels[0] == "$share" || levels[0] == "$delayed") {
		return levels[0] + "/" + levels[1] + "/" + prefix + levels[2]
	}
	return prefix + own
}

// own is word for a ClientID, a topic or a filter. It leaves out the prefix of --tenant.
func (c *ctl) own(name string) string {
	return word(strings.Replace(name, shoal.TenantPrefix(c.tenant), "", 1))
}
