package tenants

import (
	"context"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// nameListing is a sorted.Listing. If a field of Manager had that generic type, each package that
// uses a Manager would compile it again.
type nameListing interface {
	Forget(struct{})
	After(_ struct{}, after string, compare func(a, b string) int, find func() []string) []string
}

// firstNames keeps the first names that a query selects. A name that comes after those costs one
// comparison, so a page of tenants does not sort all of them.
type firstNames struct {
	m    *Manager
	q    *query
	list []string // sorted, and at most q.Limit
}

// isPast reports whether the list is full, and a name does not come before its last one.
func (f *firstNames) isPast(name string) bool {
	return len(f.list) >= f.q.Limit && (len(f.list) == 0 || name >= f.list[len(f.list)-1])
}

func (f *firstNames) wants(name string) bool { return !f.isPast(name) && f.q.selects(name) }

// add adds a name, unless its tenant is deleted.
func (f *firstNames) add(name string) {
	if !f.wants(name) || shoal.CheckTenant(name) != nil {
		return
	}
	i, found := slices.BinarySearch(f.list, name)
	if found {
		return
	}
	if r, _ := f.m.recordOf(name); r.State == Deleted {
		return
	}
	f.list = slices.Insert(f.list[:min(len(f.list), f.q.Limit-1)], i, name)
}

// addStored adds the tenants that have a record or stored traffic.
func (f *firstNames) addStored(ctx context.Context) error {
	o := shoal.TableListOptions{Prefix: f.q.Prefix, After: f.q.After, Limit: f.q.Limit}
	err := eachRecord(ctx, f.m.table, o, func(r shoal.Record) bool {
		f.add(r.Key)
		return !f.isPast(r.Key)
	})
	if err != nil {
		return err
	}
	return eachRecord(ctx, f.m.meter.table, o, func(r shoal.Record) bool {
		name, _ := splitTrafficKey(r.Key)
		f.add(name)
		return !f.isPast(name)
	})
}

// addPresent adds the tenants that have something on this node, or traffic that is not stored.
// The first page passes over their names. The further pages share a sorted copy of the names.
func (f *firstNames) addPresent() {
	if f.q.After == "" {
		f.m.listing.Forget(struct{}{})
		for _, name := range f.m.knownNames() {
			f.addIfPresent(name)
		}
		return
	}
	for _, name := range f.m.listing.After(struct{}{}, f.q.After, strings.Compare, f.m.knownNames) {
		if f.isPast(name) || name > f.q.Prefix && !strings.HasPrefix(name, f.q.Prefix) {
			return
		}
		f.addIfPresent(name)
	}
}

func (f *firstNames) addIfPresent(name string) {
	if f.wants(name) && (f.m.meter.collect(name) != unstored{} ||
		limiterOf(f.m).Usage(name) != limits.TenantUsage{} || f.m.hasHistory(name)) {
		f.add(name)
	}
}

// knownNames returns the tenants that may be present on this node, in no order. Some come twice.
func (m *Manager) knownNames() []string {
	names := append(limiterOf(m).Names(), m.meter.names()...)
	for _, id := range limiterOf(m).Engine().StreamSessions("") {
		if _, tenant, _ := naming.SplitStreamID(id); tenant != "" {
			names = append(names, tenant)
		}
	}
	return names
}
