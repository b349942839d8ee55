package tenants

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal"
)

// ErrUnknownTenant means that a tenant has no limits of its own, has nothing in the broker, and has
// had no traffic. It is wrapped.
var ErrUnknownTenant = errors.New("tenants: there is no such tenant")

// SetLimits replaces the limits of a tenant, and returns when all nodes apply them. It creates a
// tenant that is unknown or was deleted.
//
// The errors of this and the other changes are [shoal.ErrInvalidArgument], [shoal.ErrConflict]
// while the tenant is being deleted, and those of [shoal.Table.Put].
func (m *Manager) SetLimits(ctx context.Context, tenant string, limits Limits) error {
	if err := limits.check(); err != nil {
		return err
	}
	return m.ChangeLimits(ctx, tenant, func(l *Limits) { *l = limits })
}

// ChangeLimits is [Manager.SetLimits] for some of the limits: edit changes those that the tenant
// has. If somebody else changes the tenant at the same moment, on any node, edit is called again
// with the new limits, so that both changes take effect.
func (m *Manager) ChangeLimits(ctx context.Context, tenant string, edit func(*Limits)) error {
	return m.change(ctx, tenant, func(r *record) error {
		if r.State == Deleting {
			return beingDeleted(tenant)
		}
		if r.State == Deleted {
			r.State = Active
		}
		edit(&r.Limits)
		return r.Limits.check()
	})
}

// Suspend closes the connections of a tenant, and refuses its clients until [Manager.Resume]. Wills
// are published. Its sessions and messages stay, and expire as usual. The error is
// [ErrUnknownTenant] if there is no such tenant, or if it was deleted.
func (m *Manager) Suspend(ctx context.Context, tenant string) error {
	return m.setState(ctx, tenant, Suspended)
}

// Resume ends the suspension of a tenant. Its errors are those of [Manager.Suspend].
func (m *Manager) Resume(ctx context.Context, tenant string) error {
	return m.setState(ctx, tenant, Active)
}

func (m *Manager) setState(ctx context.Context, tenant string, state State) error {
	if err := m.checkKnown(ctx, tenant); err != nil {
		return err
	}
	return m.change(ctx, tenant, func(r *record) error {
		switch r.State {
		case Deleting:
			return beingDeleted(tenant)
		case Deleted:
			return fmt.Errorf("%w: %q was deleted; set its limits to create it again",
				ErrUnknownTenant, tenant)
		}
		r.State = state
		return nil
	})
}

// checkKnown returns an error for a name that is probably mistyped.
func (m *Manager) checkKnown(ctx context.Context, tenant string) error {
	_, err := m.Get(ctx, tenant)
	if _, incomplete := errors.AsType[*shoal.UnansweredError](err); incomplete {
		return nil // a node that does not answer may know it
	}
	return err
}

func beingDeleted(tenant string) error {
	return fmt.Errorf("%w: the tenant %q is being deleted; wait for the end of that",
		shoal.ErrConflict, tenant)
}

func checkName(tenant string) error {
	if err := shoal.CheckTenant(tenant); err != nil {
		return fmt.Errorf("%w: %w", shoal.ErrInvalidArgument, err)
	}
	return nil
}

// change lets edit change the record of a tenant, and stores it. If somebody else has changed the
// record meanwhile, it starts again.
func (m *Manager) change(ctx context.Context, tenant string, edit func(*record) error) error {
	if err := checkName(tenant); err != nil {
		return err
	}
	if err := m.state.Await(ctx); err != nil {
		return err
	}
	for {
		stored, err := m.table.Get(ctx, tenant)
		if err != nil {
			return err
		}
		r, _ := decode(stored) // a damaged record is replaced
		if err := edit(&r); err != nil {
			return err
		}
		stored.Value = r.encode()
		if _, err := m.table.Put(ctx, stored); !errors.Is(err, shoal.ErrConflict) {
			return err
		}
	}
}
