package engine

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/checks"
	"github.com/shoalmq/shoal/internal/broker/recheck"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	"github.com/shoalmq/shoal/packets"
)

// Revoke is shoal.Broker.Revoke for this node.
func (b *Broker) Revoke(ctx context.Context, u recheck.User) error {
	b.access.Revoke(u) // first, so that a client that connects again is looked up
	conns := slices.DeleteFunc(b.conns.ofUser(u.Name), func(c *Conn) bool {
		who := c.who.Load()
		return c.local != nil || !u.Is(who.principal.Tenant, who.principal.Name)
	})
	for _, c := range conns {
		c.outdateRights()
		c.kick(closeReason{
			code: packets.NotAuthorized, reason: checks.ReasonRevoked, isRevoked: true,
		})
	}
	// A hook of one of these connections may be the caller, so the wait has a limit.
	ending, cancel := context.WithTimeout(ctx, CloseTimeout)
	defer cancel()
	for _, c := range conns {
		c.awaitStopped(ending, CloseTimeout)
	}
	for w := range b.wills.delayed.Range {
		w.(*Will).revoke(u)
	}
	return b.access.Revocations().Tell(ctx, u)
}

// revoke cancels a delayed will if it is that of a user.
func (w *Will) revoke(u recheck.User) {
	w.mu.Lock()
	client := w.client
	w.mu.Unlock()
	if tenant, _ := tenancy.Split(client.ClientID); u.Is(tenant, client.Principal.Name) {
		AwaitCancelled(w.cancelByClient())
	}
}
