package builtin

import (
	"context"
	"errors"
	"slices"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// DeleteTenant deletes the users of a tenant. It is meant for the field Delete of tenants.Config.
// After an error, call it again.
func (u *Users) DeleteTenant(ctx context.Context, tenant string) error {
	if err := shoal.CheckTenant(tenant); err != nil {
		return invalidf("%v", err)
	}
	t, err := u.open(ctx)
	if err != nil {
		return err
	}
	var deletions []shoal.Record
	err = scan(ctx, t, userPrefix, "", func(r *record) error {
		if r.tenant == tenant {
			r.exists = false
			deletions = append(deletions,
				shoal.Record{Key: r.key, Value: r.encode(), Version: r.version})
		}
		return nil
	})
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(deletions, maxBatch) {
		_, err := t.Put(ctx, batch...)
		if errors.Is(err, shoal.ErrConflict) {
			return failf(shoal.ErrConflict, "somebody has changed a user of the tenant meanwhile")
		} else if err != nil {
			return err
		}
		u.logChange(ctx, "delete", "tenant", tenant, "deleted", len(batch))
	}
	return nil
}

// noteTenants adds a note for each tenant of an import that is suspended, deleted or unknown.
func (u *Users) noteTenants(p *plan) {
	tenants := inventory.Of(u.broker.Load().(*shoal.Broker)).Tenancy()
	seen := make(map[string]bool)
	for _, w := range p.writes {
		tenant := w.record.tenant
		if seen[tenant] {
			continue
		}
		seen[tenant] = true
		if note := tenants.Note(tenant); note != "" {
			p.note(note)
		}
	}
}
