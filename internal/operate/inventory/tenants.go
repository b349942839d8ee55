package inventory

import (
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// TenantsTable has the limits and the states of the tenants.
const TenantsTable = "shoal.tenants"

// InAllTenants returns the filter that matches in each tenant what filter matches outside them. It
// returns "" for a filter that starts with "$", since tenants have no such topics.
func InAllTenants(filter string) string {
	inner := filter
	if share, ok, err := topics.ParseShare(filter); ok && err == nil {
		inner = share.Filter
	}
	if inner == "" || strings.HasPrefix(inner, "$") {
		return ""
	}
	return strings.TrimSuffix(filter, inner) + naming.TenantPrefix("+") + inner
}

// WithAllTenants returns the filters, and InAllTenants of each.
func WithAllTenants(filters []string) []string {
	all := slices.Clone(filters)
	has := make(map[string]bool)
	for _, f := range filters {
		has[f] = true
	}
	for _, f := range filters {
		if wider := InAllTenants(f); wider != "" && !has[wider] {
			has[wider] = true
			all = append(all, wider)
		}
	}
	return all
}

// MissesTenants returns a filter for the messages of clients, if none of the filters matches a
// topic of a tenant. Otherwise it returns "".
func MissesTenants(filters []string) (filter string) {
	for _, f := range filters {
		if share, ok, err := topics.ParseShare(f); ok && err == nil {
			f = share.Filter
		}
		if topics.Overlap(f, naming.TenantRoot+"#") {
			return ""
		}
		if filter == "" && InAllTenants(f) != "" {
			filter = f
		}
	}
	return filter
}
