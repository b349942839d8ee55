package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// hangUpAfter is the time in line after which a client may have closed its connection.
const hangUpAfter = 500 * time.Millisecond

// timeoutAt is Conn.contextUntil, except that the time in line does not count.
func (c *Conn) timeoutAt(deadline time.Time, w syncx.Waiter) *syncx.Timeout {
	c.mayBlock()
	ctx := c.ctx.NewTimeout(c.b.values, deadline, w)
	if c.b.life.Err() != nil {
		c.ctx.End()
	}
	return ctx
}

// awaitingTLS is a Conn whose TLS handshake may wait in line.
type awaitingTLS Conn

// HasWaited implements syncx.Waiter.
func (w *awaitingTLS) HasWaited(_ time.Duration, newDeadline time.Time) bool {
	(*Conn)(w).setDeadline(newDeadline)
	return true // package listen looks whether the client has left
}

// awaitingLogin is a Conn whose Authenticator may wait in line, for the hash of the password.
type awaitingLogin Conn

// HasWaited implements syncx.Waiter.
func (w *awaitingLogin) HasWaited(waited time.Duration, newDeadline time.Time) bool {
	c := (*Conn)(w)
	c.setDeadline(newDeadline)
	return waited < hangUpAfter || !wire.HasHungUp(c.nc) || c.checkHangUp() == nil
}

// checkHangUp returns an error if the client has closed its connection after the CONNECT. One that
// has sent more packets still wants them handled.
func (c *Conn) checkHangUp() error {
	if _, err := c.rd.FillArrived(arrivedReadTimeout); err != nil && c.rd.Buffered() == 0 {
		return err
	}
	return nil
}

// attachInTurn is attachOrReplace, after the wait in line on a node of a cluster.
func (c *Conn) attachInTurn(ctx context.Context, p *packets.Connect, settings *ConnectSettings,
	assigned bool,
) error {
	cl := c.b.cluster
	if cl == nil {
		return c.b.attachOrReplace(ctx, c, p, settings, assigned)
	}
	key := admission.LineKey{Persistent: settings.SessionExpiryInterval > 0}
	began := time.Now()
	if placed := cl.State().Placement(p.ClientID); placed != nil {
		key.Owner = placed.Owner
	}
	release, err := c.b.connectLines.Take((*waitContext)(c), key)
	if err != nil {
		return err
	}
	defer release()
	waited := time.Since(began)
	deadline, _ := ctx.Deadline()
	ctx, cancel := c.contextUntil(deadline.Add(waited))
	defer cancel()
	if waited >= hangUpAfter {
		// A client that has hung up may be connected again, and must not lose its session to this
		// CONNECT.
		c.setDeadline(deadline.Add(waited))
		if err := c.checkHangUp(); err != nil {
			return err
		}
		if ban := c.banned(); ban != nil {
			return ban.Refusal()
		}
	}
	return c.b.attachOrReplace(ctx, c, p, settings, assigned)
}
