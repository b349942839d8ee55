package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/dedup"
)

// noteEnd is called before the connection leaves its session. It returns the function that tells
// the observers.
func (c *Conn) noteEnd(end *connEnd) (tell func()) {
	if !c.established || c.local != nil || len(c.b.hooks.Disconnected) == 0 {
		return func() {}
	}
	return c.b.endings.Add(c.clientID, func() { c.observeDisconnect(end) })
}

// number returns a number that is greater than that of the client's earlier connections. In a
// cluster it counts the commands that the node had applied, which include the connection's claim.
func (c *Conn) number() uint64 {
	if c.b.cluster != nil {
		return c.since / dedup.TimeAfter(1)
	}
	return c.since
}

// nextSince returns Conn.since for a connection that gets its session. A single broker takes the
// time in microseconds, so that it rises over a restart too.
func (b *Broker) nextSince() uint64 {
	if b.cluster != nil {
		return b.cluster.Clock().Next()
	}
	syncx.StoreMax(&b.lastSince, uint64(max(0, time.Now().UnixMicro())))
	return b.lastSince.Add(1)
}
