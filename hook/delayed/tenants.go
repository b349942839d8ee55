package delayed

import (
	"context"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
)

// usage counts messages by tenant. Those without a tenant are left out.
type usage map[string]amount

type amount struct{ messages, bytes int64 }

func (u *usage) add(tenant string, messages, bytes int64) {
	if tenant == "" {
		return
	}
	if *u == nil {
		*u = make(usage)
	}
	sum := (*u)[tenant]
	sum.messages += messages
	sum.bytes += bytes
	if sum.messages == 0 {
		delete(*u, tenant)
	} else {
		(*u)[tenant] = sum
	}
}

// amountWithout returns the messages of a tenant other than one, and that one if it waits.
func (c *schedule) amountWithout(tenant, id string) (others amount, replaced *slot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	others = c.tenants[tenant]
	if s := c.byID[id]; s != nil && s.tenant == tenant {
		return amount{others.messages - 1, others.bytes - s.size}, s
	}
	return others, nil
}

// checkTenant returns an error if the tenant of a message has no space for it beside the writes
// that are queued. A message may always replace one that is as large. The caller holds writer.mu.
func (p *Publisher) checkTenant(w *write) error {
	if w.tenant == "" {
		return nil
	}
	policy := inventory.Of(p.broker).Tenancy().Policy(w.tenant)
	if policy.Deleted {
		return policy.Refusal
	}
	size := int64(len(w.record.Value))
	others, replaced := scheduleOf(p).amountWithout(w.tenant, w.record.Key)
	queued := p.writer.tenants[w.tenant]
	tooMany := policy.DelayedMessages > 0 && replaced == nil &&
		others.messages+queued.messages >= policy.DelayedMessages
	tooLarge := policy.DelayedBytes > 0 && (replaced == nil || size > replaced.size) &&
		others.bytes+queued.bytes+size > policy.DelayedBytes
	if tooMany || tooLarge {
		return refusal(packets.QuotaExceeded, "%d delayed messages with %d bytes wait, and your tenant "+
			"may have no more", others.messages, others.bytes)
	}
	return nil
}

// forTenants implements limits.TenantDelayed.
type forTenants struct{ p *Publisher }

func (f forTenants) Count(tenant string) (messages, bytes int64) {
	all, _ := scheduleOf(f.p).amountWithout(tenant, "")
	return all.messages, all.bytes
}

func (f forTenants) Overdue() time.Duration {
	first := scheduleOf(f.p).after("", 1)
	if len(first) == 0 {
		return 0
	}
	return time.Since(first[0].due)
}

func (f forTenants) CancelAll(ctx context.Context, tenant string) error {
	return f.p.cancelWhere(ctx, func(s *slot) bool { return s.tenant == tenant })
}

// deletionsOf returns the writes that delete the messages that choose selects.
func (c *schedule) deletionsOf(choose func(*slot) bool) (list []shoal.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, s := range c.byID {
		if choose(s) {
			list = append(list, shoal.Record{Key: id, Version: shoal.AnyVersion})
		}
	}
	return list
}
