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

// connectContext is Conn.context until the ConnectTimeout, without the time in line for the TLS
// handshake and for the hash of the password.
func (c *Conn) connectContext() *syncx.Timeout {
	c.mayBlock()
	ctx := c.ctx.NewTimeout(c.b.values, c.started.Add(c.limits.ConnectTimeout), (*inLine)(c))
	if c.b.life.Err() != nil {
		c.ctx.End()
	}
	return ctx
}

// inLine is a Conn as a syncx.Waiter. Its reader is within the handshake or the Authenticator.
type inLine Conn

// HasWaited implements syncx.Waiter.
func (w *inLine) HasWaited(waited time.Duration, newDeadline time.Time) bool {
	c := (*Conn)(w)
	c.setDeadline(newDeadline)
	return !c.hasConnect || waited < hangUpAfter || !wire.HasHungUp(c.nc) || c.checkHangUp() == nil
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
