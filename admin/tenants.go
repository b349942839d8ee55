package admin

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/tenants"
)

// deletionWait is how long a request waits for the end of a tenant's deletion.
const deletionWait = 10 * time.Second

func (h *Handler) tenantRoutes() {
	handleTenants(h, reads("/tenants", "List the tenants, with their limits, usage and traffic"),
		h.listTenants)
	handleTenants(h, reads("/tenant", "Describe one tenant"), h.tenant)
	handleTenants(h, changes("POST", "/tenant", "set tenant", "Create a tenant, or change its "+
		"limits: 0 means the default, -1 no limit, and what is omitted stays as it is"), h.setTenant)
	handleTenants(h, changes("POST", "/tenant/suspend", "suspend tenant",
		"Disconnect and refuse the clients of a tenant; it keeps all that it has"),
		func(ctx context.Context, in api.TenantRef) (nothing, error) {
			return nothing{}, h.cfg.Tenants.Suspend(ctx, in.Name)
		})
	handleTenants(h, changes("POST", "/tenant/resume", "resume tenant",
		"End the suspension of a tenant"),
		func(ctx context.Context, in api.TenantRef) (nothing, error) {
			return nothing{}, h.cfg.Tenants.Resume(ctx, in.Name)
		})
	handleTenants(h, changes("DELETE", "/tenant", "delete tenant", "Delete a tenant with all that "+
		"it has; if the state in the response is deleting, that goes on"), h.deleteTenant)
}

// handleTenants adds a route that needs Config.Tenants.
func handleTenants[In, Out any](h *Handler, rt route, fn func(context.Context, In) (Out, error)) {
	handle(h, rt, func(ctx context.Context, _ *call, in In) (none Out, _ error) {
		if h.cfg.Tenants == nil {
			return none, failf(http.StatusNotImplemented,
				"this program does not manage tenants; that needs admin.Config.Tenants")
		}
		return fn(ctx, in)
	})
}

func tenantOf(t tenants.Tenant) api.Tenant {
	return api.Tenant{
		Name: t.Name, State: string(t.State), Problem: t.Problem,
		Limits: api.TenantLimits(t.Limits), Effective: api.TenantLimits(t.Effective),
		Usage: api.TenantUsage(t.Usage), Traffic: api.TenantTraffic(t.Traffic),
	}
}

func (h *Handler) listTenants(ctx context.Context, in api.TenantQuery,
) (api.Page[api.Tenant], error) {
	p, err := h.cfg.Tenants.List(ctx, in.Prefix, shoal.Paging(in.Paging))
	return pageOf(p, tenantOf), err
}

func (h *Handler) tenant(ctx context.Context, in api.TenantRef) (api.Tenant, error) {
	t, err := h.cfg.Tenants.Get(ctx, in.Name)
	out := tenantOf(t)
	if silent, ok := errors.AsType[*shoal.UnansweredError](err); ok && t.Name != "" {
		out.Unanswered = unansweredOf(silent.Nodes)
		return out, nil
	}
	return out, err
}

func (h *Handler) setTenant(ctx context.Context, in api.TenantChange) (api.Tenant, error) {
	err := h.cfg.Tenants.ChangeLimits(ctx, in.Name, func(l *tenants.Limits) {
		setIfGiven(&l.Connections, in.Connections)
		setIfGiven(&l.Sessions, in.Sessions)
		setIfGiven(&l.Subscriptions, in.Subscriptions)
		setIfGiven(&l.QueuedBytes, in.QueuedBytes)
		setIfGiven(&l.RetainedMessages, in.RetainedMessages)
		setIfGiven(&l.RetainedBytes, in.RetainedBytes)
		setIfGiven(&l.DelayedMessages, in.DelayedMessages)
		setIfGiven(&l.DelayedBytes, in.DelayedBytes)
		setIfGiven(&l.MessagesPerSecond, in.MessagesPerSecond)
		setIfGiven(&l.BytesPerSecond, in.BytesPerSecond)
	})
	if err != nil {
		return api.Tenant{}, err
	}
	return h.tenant(ctx, api.TenantRef{Name: in.Name})
}

func (h *Handler) deleteTenant(ctx context.Context, in api.TenantRef) (api.Tenant, error) {
	waiting, cancel := context.WithTimeout(ctx, deletionWait)
	defer cancel()
	failure := h.cfg.Tenants.Delete(waiting, in.Name)
	if failure != nil && waiting.Err() == nil {
		return api.Tenant{}, failure
	}
	t, err := h.tenant(ctx, in)
	hasBegun := t.State == string(tenants.Deleting) || t.State == string(tenants.Deleted)
	if failure != nil && !hasBegun {
		return api.Tenant{}, failure
	}
	return t, err
}
