package tenants

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// A deletion starts with the state Deleting in the tenant's record. From then on, no node lets the
// tenant get anything new. The first member of the cluster removes what is there, and then writes
// Deleted. Each step can be repeated, so after a failure the next first member starts again.

const (
	// deleteBatch is the most sessions or topics that one round takes from a node.
	deleteBatch = 1000
	// concurrentDeletes lets many sessions share the wait for the store.
	concurrentDeletes = 32
	// concurrentTenants lets many tenants share deletePause.
	concurrentTenants = 16
	// deletePause lets messages arrive that were on their way when the tenant seemed empty.
	deletePause = 500 * time.Millisecond
	// roundPause follows a round that has removed something.
	roundPause = 50 * time.Millisecond
	// retryInterval is the pause after a deletion has failed, or while it is that of another node.
	retryInterval = time.Second
	// delayedTableName is that of package hook/delayed.
	delayedTableName = "shoal.delayed"
)

// Delete deletes a tenant with its connections, sessions, retained and delayed messages, limits and
// traffic, and calls [Config].Delete. It returns when that is done. The deletion goes on if ctx
// ends first, and after a restart; [Tenant].Problem says what it waits for.
//
// The name stays in the table with the state [Deleted], so that clients which still have a valid
// login do not create the tenant again. [Manager.SetLimits] does that. The error is
// [ErrUnknownTenant] if there is no such tenant.
func (m *Manager) Delete(ctx context.Context, tenant string) error {
	if err := m.checkKnown(ctx, tenant); err != nil {
		return err
	}
	err := m.change(ctx, tenant, func(r *record) error {
		*r = record{State: Deleting} // also after Deleted: the program may have added users
		return nil
	})
	for err == nil {
		var stored shoal.Record
		stored, err = m.table.Get(ctx, tenant)
		if r, _ := decode(stored); err == nil && r.State != Deleting {
			return m.awaitApplied(ctx, tenant)
		}
		if !syncx.Sleep(ctx, roundPause) {
			return fmt.Errorf("tenants: the deletion of %q goes on: %w", tenant, ctx.Err())
		}
	}
	return err
}

// awaitApplied returns when all nodes have applied the record of a tenant, by writing it again.
func (m *Manager) awaitApplied(ctx context.Context, tenant string) error {
	return m.change(ctx, tenant, func(*record) error { return nil })
}

// runDeletions completes the deletions while this node is the first member, until ctx ends.
func (m *Manager) runDeletions(ctx context.Context) {
	for syncx.Await(ctx, m.deletion) == nil {
		for m.deleteAll(ctx) && syncx.Sleep(ctx, retryInterval) {
		}
	}
}

// deleteAll makes an attempt at each deletion, and reports whether one remains.
func (m *Manager) deleteAll(ctx context.Context) (remains bool) {
	members, self := m.broker.Members()
	isFirst := len(members) == 0 || members[0] == self
	names := m.beingDeleted()
	if !isFirst {
		return len(names) > 0
	}
	for some := range slices.Chunk(names, concurrentTenants) {
		stored := make([]shoal.Record, len(some))
		errs := make([]error, len(some))
		var emptying sync.WaitGroup
		for i, tenant := range some {
			emptying.Go(func() { stored[i], errs[i] = m.empty(ctx, tenant) })
		}
		emptying.Wait()
		for i, tenant := range some { // in turn, because they call Config.Delete
			err := errs[i]
			if err == nil {
				err = m.complete(ctx, stored[i])
			}
			m.report(ctx, tenant, err)
			remains = remains || err != nil
		}
	}
	return remains
}

// report logs the result of an attempt at a deletion.
func (m *Manager) report(ctx context.Context, tenant string, err error) {
	if err == nil {
		m.cfg.Logger.Info("tenant deleted", "tenant", tenant)
	} else if m.setObstacle(tenant, err.Error()) && ctx.Err() == nil {
		m.cfg.Logger.Warn("a tenant is not deleted yet", "tenant", tenant, "error", err)
	}
}

// beingDeleted returns the tenants with the state Deleting, and forgets the obstacles of others.
func (m *Manager) beingDeleted() (names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, r := range m.records {
		if r.State == Deleting {
			names = append(names, name)
		} else {
			delete(m.obstacles, name)
		}
	}
	slices.Sort(names)
	return names
}

// setObstacle reports whether it is a new one.
func (m *Manager) setObstacle(tenant, obstacle string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	isNew := m.obstacles[tenant] != obstacle
	m.obstacles[tenant] = obstacle
	return isNew
}

func (m *Manager) obstacleOf(tenant string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.records[tenant].State != Deleting {
		return ""
	}
	return m.obstacles[tenant]
}

// maxWarnings is the most deletions that the status names.
const maxWarnings = 10

// warnings describes the first deletions that have failed on this node.
func (m *Manager) warnings() (texts []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, tenant := range slices.Sorted(maps.Keys(m.obstacles)) {
		if m.records[tenant].State == Deleting && len(texts) < maxWarnings {
			texts = append(texts,
				fmt.Sprintf("the tenant %q is not deleted yet: %s", tenant, m.obstacles[tenant]))
		}
	}
	return texts
}

// empty removes all that a tenant has, until two rounds in a row have found nothing. It returns the
// tenant's record from before that.
func (m *Manager) empty(ctx context.Context, tenant string) (shoal.Record, error) {
	stored, err := m.table.Get(ctx, tenant)
	if r, _ := decode(stored); err != nil || r.State != Deleting {
		return stored, err
	}
	for emptyRounds, failures := 0, 0; ; {
		found, err := m.removeSome(ctx, tenant)
		switch {
		case err != nil && failures > 0:
			return stored, err
		case err != nil: // the first round may meet clients that are leaving
			failures++
			emptyRounds = 0
		case found:
			emptyRounds = 0
		default:
			emptyRounds++
		}
		if emptyRounds == 2 {
			return stored, nil
		}
		pause := deletePause
		if found && err == nil {
			pause = roundPause
		}
		if !syncx.Sleep(ctx, pause) {
			return stored, ctx.Err()
		}
	}
}

// complete ends the deletion of a tenant. stored is the result of empty.
func (m *Manager) complete(ctx context.Context, stored shoal.Record) error {
	if r, _ := decode(stored); r.State != Deleting {
		return nil
	}
	tenant := stored.Key
	if m.cfg.Delete != nil {
		err := guard.Call(m.cfg.Logger, func() error { return m.cfg.Delete(ctx, tenant) })
		if err != nil {
			return err
		}
	}
	if err := m.removeTraffic(ctx, tenant); err != nil {
		return err
	}
	stored.Value = record{State: Deleted}.encode()
	_, err := m.table.Put(ctx, stored)
	return err
}

// removeSome removes some of what a tenant has, and reports whether there was anything. Sessions
// are first, because their wills are published.
func (m *Manager) removeSome(ctx context.Context, tenant string) (found bool, err error) {
	ids, usage, err := m.findSessions(ctx, tenant)
	switch {
	case err != nil:
		return false, err
	case len(ids) > 0:
		return true, removeSessions(ctx, ids, m.broker.DeleteSession)
	case usage.Connections+usage.Sessions > 0:
		return false, errors.New("its last clients are still leaving")
	}
	histories, err := inventory.Of(m.broker).Histories(ctx, naming.TenantStreamsPrefix(tenant))
	if err != nil {
		return false, err
	}
	for _, h := range histories {
		ids = append(ids, h.ClientID)
	}
	if len(ids) > 0 {
		return true, removeSessions(ctx, ids, inventory.Of(m.broker).DeleteOwnSession)
	}
	if err := m.removeDelayed(ctx, tenant); err != nil {
		return false, err
	}
	if _, err := m.broker.DeleteRetained(ctx, shoal.TenantPrefix(tenant)+"#"); err != nil {
		return false, err
	}
	return usage != Usage{}, nil
}

// findSessions returns the ClientIDs of some sessions of a tenant, and its usage.
func (m *Manager) findSessions(ctx context.Context, tenant string,
) (ids []string, usage Usage, err error) {
	// Unlike the Managers, the list of clients waits for sessions that are failing over.
	page, err := m.broker.ClientsPage(ctx, shoal.ClientQuery{Prefix: shoal.TenantPrefix(tenant)},
		shoal.Paging{Limit: deleteBatch})
	if err != nil {
		return nil, usage, err
	}
	for _, c := range page.Items {
		ids = append(ids, c.ClientID)
	}
	shares, unanswered := m.ask(ctx, &query{Name: tenant})
	for _, s := range shares[tenant] {
		usage.include(&s.Usage)
	}
	unanswered = append(unanswered, page.Unanswered...)
	if len(ids) == 0 && len(unanswered) > 0 {
		return nil, usage, &shoal.UnansweredError{Nodes: unanswered[:1]}
	}
	return ids, usage, nil
}

// removeSessions returns an error also if none of the sessions was there, so that a pause follows.
func removeSessions(ctx context.Context, ids []string, remove func(context.Context, string) error,
) error {
	results := make([]error, len(ids))
	var wg sync.WaitGroup
	for first := range concurrentDeletes {
		wg.Go(func() {
			for i := first; i < len(ids); i += concurrentDeletes {
				results[i] = remove(ctx, ids[i])
			}
		})
	}
	wg.Wait()
	if slices.Contains(results, nil) {
		return nil // the next round finds those that remain
	}
	return fmt.Errorf("the session %.200q cannot be deleted: %w", ids[0], results[0])
}

func (m *Manager) removeDelayed(ctx context.Context, tenant string) error {
	if delayed := limiterOf(m).Delayed(); delayed != nil {
		return delayed.CancelAll(ctx, tenant)
	}
	n, err := m.broker.Table(delayedTableName).Len(ctx)
	if n > 0 {
		return errors.New("delayed messages wait, some of which may be the tenant's, but they are " +
			"switched off on this node; switch them on")
	}
	return err
}

func (m *Manager) removeTraffic(ctx context.Context, tenant string) error {
	var deletions []shoal.Record
	o := shoal.TableListOptions{Prefix: trafficKey(tenant, "")}
	err := eachRecord(ctx, m.meter.table, o, func(r shoal.Record) bool {
		deletions = append(deletions, shoal.Record{Key: r.Key, Version: shoal.AnyVersion})
		return true
	})
	for page := range slices.Chunk(deletions, pageLen) {
		if err == nil {
			_, err = m.meter.table.Put(ctx, page...)
		}
	}
	return err
}
