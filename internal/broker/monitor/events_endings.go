package monitor

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Endings has the ends of connections of which the observers may not know yet.
type Endings struct {
	untold syncx.PendingCount // the ends whose observers have not returned yet

	mu       sync.Mutex
	byClient map[string]*ending
}

type ending struct {
	tell func() // calls the observers once; further calls wait for the first one
}

// Add records the end of a client's connection, and returns the function that tells the observers.
// They are told once, by observe.
func (all *Endings) Add(clientID string, observe func()) (tell func()) {
	e := &ending{sync.OnceFunc(observe)}
	all.untold.Add()
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byClient == nil {
		all.byClient = make(map[string]*ending)
	}
	all.byClient[clientID] = e
	return func() {
		e.tell()
		all.untold.Done()
		all.mu.Lock()
		defer all.mu.Unlock()
		if all.byClient[clientID] == e {
			delete(all.byClient, clientID)
		}
	}
}

// observerGrace is the longest that Shutdown keeps the node serving for the observers.
const observerGrace = 5 * time.Second

// AwaitTold waits for the observers of all ends so far, which may publish. It leaves half of the
// time of ctx, so that one which blocks does not keep the node from leaving its cluster.
func (all *Endings) AwaitTold(ctx context.Context) {
	grace := observerGrace
	if deadline, ok := ctx.Deadline(); ok {
		grace = min(grace, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, grace)
	defer cancel()
	all.untold.Await(ctx)
}

// TellOf returns when the observers know of the end of a client's last connection.
func (all *Endings) TellOf(clientID string) {
	all.mu.Lock()
	e := all.byClient[clientID]
	all.mu.Unlock()
	if e != nil {
		e.tell()
	}
}
