package shoalctl

import (
	"context"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

const (
	noFiles         = cobra.ShellCompDirectiveNoFileComp
	completeTimeout = 3 * time.Second
)

// safeName matches the names that are offered. Clients choose their names, and the completion
// scripts expand what they get, or put it into the command line unquoted. So a name must mean
// nothing to any shell, and must not start like a flag.
var safeName = sync.OnceValue(func() *regexp.Regexp { // it takes milliseconds to compile
	return regexp.MustCompile(`^[\pL\pN_/][\pL\pN_/.:@+-]{0,255}$`)
})

// complete returns the completion for a kind of argument. Errors only leave the list empty.
func (c *ctl) complete(kind string) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string,
	) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(cmd.Context(), completeTimeout)
		defer cancel()
		var names []string
		add := func(name string) {
			if safeName().MatchString(name) {
				names = append(names, name)
			}
		}
		switch kind {
		case "CLIENT":
			page, _ := get[api.Page[api.Client]](ctx, c, "/clients",
				api.ClientQuery{Tenant: c.tenant, Prefix: prefix})
			for _, client := range page.Items {
				add(strings.TrimPrefix(client.ClientID, shoal.TenantPrefix(c.tenant)))
			}
		case "TENANT":
			page, _ := get[api.Page[api.Tenant]](ctx, c, "/tenants", api.TenantQuery{Prefix: prefix})
			for _, tenant := range page.Items {
				add(tenant.Name)
			}
		case "USER":
			page, _ := get[api.Page[api.User]](ctx, c, "/users", api.UserQuery{Prefix: prefix})
			for _, user := range page.Items {
				add(user.Name)
			}
		case "ACTION":
			names = []string{"publish", "subscribe"}
		case "NODE":
			status, _ := get[api.Status](ctx, c, "/status", nil)
			for _, node := range status.Nodes {
				add(node.Name)
			}
		case "RULE", "[RULE]":
			list, _ := get[spec.List](ctx, c, "/rules", nil)
			for _, s := range list.Items {
				add(s.Rule.Name)
			}
		case "BRIDGE", "[BRIDGE]":
			page, _ := get[api.Page[api.Bridge]](ctx, c, "/bridges", nil)
			for _, name := range bridgeNames(page.Items) {
				add(name)
			}
		case "CONSUMER":
			page, _ := get[api.Page[api.Consumer]](ctx, c, "/consumers", nil)
			for _, consumer := range page.Items {
				if consumer.Unused {
					add(consumer.Name)
				}
			}
		case "FILE":
			return nil, cobra.ShellCompDirectiveDefault
		}
		return names, noFiles
	}
}

func completeFlag(cmd *cobra.Command, flag string, fn cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, fn); err != nil {
		panic(err) // there is no such flag, which every run would show
	}
}
