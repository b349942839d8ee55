package builtin

import (
	"context"
	"maps"
	"sync"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// A rule of any record closes a shared group for all users. So each node keeps an index of the
// groups that the rules name, and brings it up to date before a write of the table returns.

// sharedGroups returns the shared groups that the rules of a record name. Those of a user count in
// its own tenant. Groups of users and the policy belong to no tenant, so theirs count in all.
func (r *record) sharedGroups() access.GroupSet {
	if !r.exists {
		return nil
	}
	tenant := access.AllTenants
	if r.isUser() {
		tenant = r.tenant
	}
	named := make(access.GroupSet)
	for _, rule := range r.rules {
		named.Add(tenant, rule.Filter)
	}
	for _, rule := range r.anonymousRules {
		named.Add("", rule.Filter)
	}
	return named
}

// namesSharedGroup reports whether a rule of the record names a shared group.
func (r *record) namesSharedGroup() bool { return len(r.sharedGroups()) > 0 }

// shareIndex is that index.
type shareIndex struct {
	loaded chan struct{} // closed after the first update

	mu    sync.Mutex
	byKey map[string]access.GroupSet // only the records that name a group
	all   access.GroupSet            // their sum
}

// update reads the records with some keys, or all records if keys is nil. It reports whether a
// group may have been closed or opened. Only the watcher of the table calls it.
func (x *shareIndex) update(ctx context.Context, t *shoal.Table, keys []string) (bool, error) {
	found, err := readSharedGroups(ctx, t, keys)
	if err != nil {
		return false, err
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	isFirst := x.byKey == nil
	if keys != nil {
		return !isFirst && x.replace(keys, found), nil
	}
	before := x.all
	x.byKey = found
	x.all = sumOf(found)
	if isFirst {
		close(x.loaded)
	}
	return !maps.EqualFunc(before, x.all, func(_, _ int) bool { return true }), nil
}

// replace gives some keys the groups in found, and reports whether that closes or opens a group.
// The caller holds x.mu.
func (x *shareIndex) replace(keys []string, found map[string]access.GroupSet) (hasChanged bool) {
	change := make(access.GroupSet)
	for _, key := range keys {
		for g, n := range x.byKey[key] {
			change[g] -= n
		}
		delete(x.byKey, key)
		for g, n := range found[key] {
			change[g] += n
		}
	}
	maps.Copy(x.byKey, found)
	for g, n := range change {
		before := x.all[g]
		x.all[g] = before + n
		if before+n == 0 {
			delete(x.all, g)
		}
		hasChanged = hasChanged || (before == 0) != (before+n == 0)
	}
	return hasChanged
}

// readSharedGroups returns the groups that the records with some keys name, or all records if keys
// is nil. It decodes only the records that name a group, which their first byte tells.
func readSharedGroups(ctx context.Context, t *shoal.Table, keys []string,
) (map[string]access.GroupSet, error) {
	found := make(map[string]access.GroupSet)
	add := func(stored shoal.Record) {
		if len(stored.Value) == 0 || stored.Value[0] != shareFormat {
			return
		}
		if r, err := decode(stored); err == nil { // a damaged record gives nobody a right
			found[stored.Key] = r.sharedGroups()
		}
	}
	for _, key := range keys {
		stored, err := t.Get(ctx, key)
		if err != nil {
			return nil, err
		}
		add(stored)
	}
	for o := (shoal.TableListOptions{Limit: 1000}); keys == nil; {
		page, err := t.List(ctx, o)
		if err != nil {
			return nil, err
		}
		for _, stored := range page {
			add(stored)
			o.After = stored.Key
		}
		if len(page) < o.Limit {
			break
		}
	}
	return found, nil
}

func sumOf(byKey map[string]access.GroupSet) access.GroupSet {
	all := make(access.GroupSet)
	for _, named := range byKey {
		for g, n := range named {
			all[g] += n
		}
	}
	return all
}

func (x *shareIndex) awaitLoaded(ctx context.Context) {
	select {
	case <-x.loaded:
	case <-ctx.Done():
	}
}

// groups returns a copy of the groups that the rules name, or false if ctx ends before they are
// known.
func (x *shareIndex) groups(ctx context.Context) (access.GroupSet, bool) {
	x.awaitLoaded(ctx)
	x.mu.Lock()
	defer x.mu.Unlock()
	return maps.Clone(x.all), x.byKey != nil
}

// stateOf returns whether the rules name a group, or false if ctx ends before that is known.
func (x *shareIndex) stateOf(ctx context.Context, g access.Group) (access.GroupState, bool) {
	x.awaitLoaded(ctx)
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.all.StateOf(g), x.byKey != nil
}

// groupsWith returns the groups that the rules would name with a changed record.
func (x *shareIndex) groupsWith(changed *record) access.GroupSet {
	byKey := make(map[string]access.GroupSet)
	x.mu.Lock()
	maps.Copy(byKey, x.byKey)
	x.mu.Unlock()
	byKey[changed.key] = changed.sharedGroups()
	return sumOf(byKey)
}

// StateOf implements access.GroupRules. Without a broker, only the first users are known.
func (l logins) StateOf(ctx context.Context, g access.Group) access.GroupState {
	if l.u.table.Load() == nil {
		return max(l.u.firstGroups.StateOf(g), access.GroupUnknown)
	}
	state, known := l.u.shares.stateOf(ctx, g)
	if !known {
		return access.GroupClosed
	}
	return state
}
