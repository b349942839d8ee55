package engine

import (
	"errors"
	"os"
	"time"

	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// The Keep Alive timeout depends on when bytes have arrived, and not on when the reader has
// handled them, since it may have been busy. An incomplete packet also keeps the connection
// alive, as long as it arrives fast enough.

var errLoginExpired = errors.New("shoal: the login has expired")

const (
	// minArrivalRate is the minimum average rate of an incomplete packet, in bytes per second, to
	// keep the connection alive beyond the Keep Alive.
	minArrivalRate = 1 << 10
	// arrivedReadTimeout is how long a read of bytes that have already arrived may take on a
	// connection that is not a socket.
	arrivedReadTimeout = 20 * time.Millisecond
)

// setKeepAlive sets the Keep Alive, and keeps the other timers of the connection from ending it
// sooner. Without one, they are what finds a client that is gone.
func (c *Conn) setKeepAlive(seconds uint16) {
	// One and a half times the Keep Alive needs more than 16 bits.
	c.keepAlive = time.Duration(seconds) * time.Second * 3 / 2
	if c.keepAlive == 0 {
		return
	}
	if !c.b.limits.HasOwnWriteTimeout() {
		c.wr.SetTimeout(max(c.limits.WriteTimeout, c.keepAlive))
	}
	if !c.b.cfg.Compatibility.TransportKeepAlive {
		wire.AllowSilence(c.nc, c.keepAlive)
	}
}

// arrivedBefore reads bytes that may have arrived before the reader started to wait.
func (c *Conn) arrivedBefore(began time.Time) (n int, err error) {
	if !c.rd.IsSocket() && time.Since(began) >= arrivedReadTimeout {
		return 0, nil // anything that had arrived would have been read
	}
	return c.rd.FillArrived(arrivedReadTimeout)
}

// checkLoginExpiry ends the connection if Principal.Expires has passed.
func (c *Conn) checkLoginExpiry() *connEnd {
	if expires := c.principal.Expires; !expires.IsZero() && !time.Now().Before(expires) {
		return &connEnd{
			code: packets.MaximumConnectTime, err: errLoginExpired, notify: true,
			reason: "the login has expired",
		}
	}
	return nil
}

// checkTimeouts ends the connection if the Keep Alive, a re-authentication or the login has
// expired.
func (c *Conn) checkTimeouts() *connEnd {
	now := time.Now()
	if e := c.readExtras().enhanced; e != nil && e.exchange != nil && !now.Before(e.due) {
		return &connEnd{
			code: packets.NotAuthorized, err: os.ErrDeadlineExceeded, notify: true,
			reason: "the re-authentication took too long",
		}
	}
	if c.keepAlive > 0 && !now.Before(c.aliveUntil()) {
		return &connEnd{
			code: packets.KeepAliveTimeout, err: os.ErrDeadlineExceeded, notify: true,
			reason: "no packet within one and a half times the Keep Alive [MQTT-3.1.2-22]",
		}
	}
	return c.checkLoginExpiry()
}

// aliveUntil returns when the Keep Alive expires unless more bytes arrive.
func (c *Conn) aliveUntil() time.Time {
	due := c.lastBytes + c.keepAlive
	n := c.rd.Buffered()
	if at := c.rd.RecordArriving(); !at.IsZero() {
		due = max(due, at.Sub(c.started)+c.keepAlive)
		n += wire.MaxRecord
	}
	if n > 0 {
		due = min(due, c.lastRead+c.keepAlive+time.Duration(n)*time.Second/minArrivalRate)
	}
	return c.started.Add(due)
}

// nextDue returns the next time at which checkTimeouts must be called, or zero if there is none.
func (c *Conn) nextDue() (due time.Time) {
	if c.keepAlive > 0 {
		due = c.aliveUntil()
	}
	e := c.readExtras().enhanced
	if e != nil && e.exchange != nil && (due.IsZero() || e.due.Before(due)) {
		due = e.due
	}
	if expires := c.principal.Expires; !expires.IsZero() && (due.IsZero() || expires.Before(due)) {
		due = expires
	}
	return due
}

// setDeadline makes the read end at due, or at once if the connection has been kicked or called.
func (c *Conn) setDeadline(due time.Time) {
	// fails only on a closed connection, and then the next read fails
	_ = c.nc.SetReadDeadline(due)
	if c.closing.Load() != nil || c.isCalled() {
		c.interruptRead()
	}
}
