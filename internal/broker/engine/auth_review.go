package engine

import (
	"context"
	"errors"
	"slices"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// The Reviewer says whether a login is still valid. It is asked after each change of permissions,
// before the client gets another message (auth_check.go). Most sources of users report no changes,
// so it is also asked about each client once a minute. Messages do not wait for that review.

// isReviewed reports whether the connection gets the regular reviews.
func (c *Conn) isReviewed() bool {
	return c.who.Load() != nil && c.local == nil && c.closing.Load() == nil
}

// review ends the connection, and returns false, if the client is banned or the Reviewer refuses
// it.
func (c *Conn) review(ctx context.Context) (stays bool) {
	if ban := c.banned(); ban != nil {
		c.kickBanned(ban)
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, c.b.limits.Load().ConnectTimeout)
	defer cancel()
	for {
		p := c.who.Load().principal
		switch err := c.b.access.Review(ctx, p); {
		case err == nil:
			c.setAmbiguous(false)
			return true
		case access.IsUndecided(ctx, err):
			if errors.Is(err, errs.ErrAmbiguous) {
				c.setAmbiguous(true)
			}
			c.b.reviews.Repeat(c)
			return true
		case c.who.Load().principal == p: // otherwise the client has re-authenticated meanwhile
			c.outdateRights()
			c.kick(closeReason{
				code:      errs.ReasonCodeOf(err, packets.NotAuthorized),
				reason:    errs.ReasonStringOf(err),
				isRevoked: !errors.Is(err, access.ErrLogInAgain),
			})
			return false
		}
	}
}

// Revoke is shoal.Broker.Revoke for this node.
func (b *Broker) Revoke(ctx context.Context, u access.User) error {
	b.access.Revoke(u) // first, so that a client that connects again is looked up
	conns := slices.DeleteFunc(b.conns.ofUser(u.Name), func(c *Conn) bool {
		who := c.who.Load()
		return c.local != nil || !u.Is(who.principal.Tenant, who.principal.Name)
	})
	for _, c := range conns {
		c.outdateRights()
		c.kick(closeReason{
			code: packets.NotAuthorized, reason: access.ReasonRevoked, isRevoked: true,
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
func (w *Will) revoke(u access.User) {
	client := w.clientInfo()
	if tenant, _ := naming.SplitTenant(client.ClientID); u.Is(tenant, client.Principal.Name) {
		AwaitCancelled(w.cancelByClient())
	}
}
