package engine

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/dedup"
)

// A connection tells the observers of its end when it has closed its socket, which may take
// seconds. If the client is back before that, its new connection tells them first. So they learn of
// the connections of one client in their order.

// endings has the ends of connections of which the observers may not know yet.
type endings struct {
	untold syncx.PendingCount // the ends whose observers have not returned yet

	mu       sync.Mutex
	byClient map[string]*ending
}

type ending struct {
	tell func() // calls the observers once; further calls wait for the first one
}

// noteEnd is called before the connection leaves its session. It returns the function that tells
// the observers.
func (c *Conn) noteEnd(end *connEnd) (tell func()) {
	if !c.established || c.local != nil || len(c.b.hooks.Disconnected) == 0 {
		return func() {}
	}
	all := &c.b.endings
	e := &ending{sync.OnceFunc(func() { c.observeDisconnect(end) })}
	all.untold.Add()
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byClient == nil {
		all.byClient = make(map[string]*ending)
	}
	all.byClient[c.clientID] = e
	return func() {
		e.tell()
		all.untold.Done()
		all.mu.Lock()
		defer all.mu.Unlock()
		if all.byClient[c.clientID] == e {
			delete(all.byClient, c.clientID)
		}
	}
}

// observerGrace is the longest that Shutdown keeps the node serving for the observers.
const observerGrace = 5 * time.Second

// awaitTold waits for the observers of all ends so far, which may publish. It leaves half of the
// time of ctx, so that one which blocks does not keep the node from leaving its cluster.
func (all *endings) awaitTold(ctx context.Context) {
	grace := observerGrace
	if deadline, ok := ctx.Deadline(); ok {
		grace = min(grace, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	all.untold.Await(ctx)
}

// tellOf returns when the observers know of the end of a client's last connection.
func (all *endings) tellOf(clientID string) {
	all.mu.Lock()
	e := all.byClient[clientID]
	all.mu.Unlock()
	if e != nil {
		e.tell()
	}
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
