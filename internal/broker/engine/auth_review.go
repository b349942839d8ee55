package engine

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/recheck"
	"github.com/shoalmq/shoal/packets"
)

// The Reviewer says whether a login is still valid. It is asked after each change of rights, before
// the client gets another message (auth_check.go). Most sources of users report no changes, so it
// is also asked about each client once a minute. Messages do not wait for that review.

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
			return true
		case access.IsUndecided(ctx, err):
			c.b.reviews.Repeat(c)
			return true
		case c.who.Load().principal == p: // otherwise the client has re-authenticated meanwhile
			c.outdateRights()
			c.kick(closeReason{
				code:      errs.ReasonCodeOf(err, packets.NotAuthorized),
				reason:    errs.ReasonStringOf(err),
				isRevoked: !errors.Is(err, recheck.ErrLogInAgain),
			})
			return false
		}
	}
}
