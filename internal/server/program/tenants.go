package program

import (
	"context"

	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/tenants"
)

// prepareTenants creates the Manager. A node has one even if none of its own clients can have a
// tenant, because other nodes ask it.
func (a *App) prepareTenants() (err error) {
	a.tenants, err = tenants.New(tenants.Config{
		Defaults: tenantDefaults(a.Loaded), Delete: a.deleteUsersOf, Logger: a.Log,
	})
	if err != nil {
		return config.Usagef("tenants.defaults: %v", err)
	}
	return nil
}

func tenantDefaults(l *config.Loaded) tenants.Limits {
	d := &l.Tenants.Defaults
	return tenants.Limits{
		Connections: int64(d.Connections), Sessions: int64(d.Sessions),
		Subscriptions: int64(d.Subscriptions), QueuedBytes: int64(d.QueuedBytes),
		RetainedMessages: int64(d.RetainedMessages), RetainedBytes: int64(d.RetainedBytes),
		DelayedMessages: int64(d.DelayedMessages), DelayedBytes: int64(d.DelayedBytes),
		MessagesPerSecond: int64(d.MessagesPerSecond), BytesPerSecond: int64(d.BytesPerSecond),
	}
}

// deleteUsersOf deletes the built-in users of a tenant.
func (a *App) deleteUsersOf(ctx context.Context, tenant string) error {
	users := a.auth.now.Load().builtinUsers()
	if users == nil {
		return nil
	}
	return users.DeleteTenant(builtin.By(ctx, "the deletion of the tenant"), tenant)
}
