package engine

import (
	"time"

	"github.com/shoalmq/shoal/packets"
)

// countConnection counts a new connection. It returns false if the connection must be closed at
// once.
func (c *conn) countConnection() bool {
	c.ticket = new(ticket)
	return c.b.connLimits.admit(c.ticket, c.listener, c.remote, time.Now())
}

// uncountConnection undoes what countConnection and limitPrincipal have counted.
func (c *conn) uncountConnection() {
	if c.ticket != nil {
		c.b.connLimits.leave(c.ticket)
	}
}

// limitPrincipal counts the connection for its Principal, and fails if the Principal has too
// many.
func (c *conn) limitPrincipal(name string) error {
	own := 0
	if s := c.b.sessions.get(c.clientID); s != nil {
		s.mu.Lock()
		old := s.conn
		s.mu.Unlock()
		if old != nil && old != c {
			if who := old.who.Load(); who != nil && who.principal.Name == name {
				own = 1
			}
		}
	}
	return c.b.connLimits.identify(c.ticket, name, own, time.Now())
}

// takeRates sets the limiters of the connection: its own, from the Authenticator or from r, and
// that of its listener. r may be nil.
func (c *conn) takeRates(r *rateLimiters) { c.rates, c.rate = r, r.limiters(c.ownRate, c.listener) }

// applyRateLimits applies the rate limits to a PUBLISH. It waits if the limits say so, or returns the
// reason code with which to refuse the packet.
func (c *conn) applyRateLimits(sc *batch, p *packets.Publish) packets.ReasonCode {
	var wait time.Duration
	for _, l := range c.rate {
		mayWait := l.limit.Action == RateWait || (l.limit.Action == RateRefuse &&
			c.version < packets.V5)
		w, ok := l.allow(sc.size, mayWait, sc.now)
		if ok {
			wait = max(wait, w)
			continue
		}
		sc.reason = l.limit.text()
		c.tooFast = l.limit.Action == RateDisconnect
		return c.dropPublish(p, DropRateLimited, packets.QuotaExceeded)
	}
	if wait > 0 {
		sc.flush()
		c.pause(wait)
		sc.now = time.Now()
		sc.nano = sc.b.nano()
		c.lastRead, c.lastBytes = sc.now, sc.now
	}
	return packets.Success
}

// pause blocks the reader for d, or until the connection is to be closed.
func (c *conn) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for c.closing.Load() == nil {
		select {
		case <-timer.C:
			return
		case <-c.wake: // also woken for acknowledgements
		case <-c.b.life.Done():
			return
		}
	}
}
