// Package tenants limits, meters, suspends and deletes the tenants of a broker or a cluster.
//
//	manager, err := tenants.New(tenants.Config{Defaults: tenants.Limits{Connections: 100}})
//	b, err := shoal.New(shoal.WithHook(manager), …)
//	err = manager.SetLimits(ctx, "acme", tenants.Limits{Connections: 5000})
//
// The authenticator names the tenant of a client with [shoal.Principal].Tenant. That alone isolates
// tenants from each other; this package adds quotas and management. A tenant need not be created:
// one without limits of its own has the defaults.
//
// Every node that serves clients needs a [Manager]. Limits, states and traffic are records of a
// [shoal.Table], so they are as durable as persistent sessions, and are in backups.
//
// The page [docs/access.md] has a guide, and [Limits] says how exact each limit is.
//
// [docs/access.md]: https://github.com/shoalmq/shoal/blob/main/docs/access.md#tenants
package tenants
