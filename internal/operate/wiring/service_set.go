package wiring

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/packets"
)

// ServiceConfig is the internal form of shoal.Service.
type ServiceConfig struct {
	Name        string
	Once        bool
	HoldClients bool
	Run         func(ctx context.Context, report func(error)) error
}

// Services runs each shoal.Service on a goroutine of its own. It starts one again after an error or
// a panic, and lets the nodes of a cluster take turns at one that must run only once. All methods
// may be called concurrently.
type Services struct {
	b         *engine.Broker
	consumers *Consumers
	roster    roster // services are added and removed under mu

	mu      sync.Mutex
	started bool
}

// newServices returns the services that shoal.New has got. Some of them run the
// consumers with the same names.
func newServices(b *engine.Broker, c *Consumers, declared []ServiceConfig) *Services {
	ss := &Services{b: b, consumers: c}
	for _, s := range declared {
		ss.insert(context.Background(), s).declared = true
	}
	return ss
}

// declaredNames returns the names of the services that newServices has got.
func (ss *Services) declaredNames() (names []string) {
	for _, r := range ss.roster.all() {
		if r.declared {
			names = append(names, r.Name)
		}
	}
	return names
}

// Names returns the names of all services.
func (ss *Services) Names() (names []string) {
	for _, r := range ss.roster.all() {
		names = append(names, r.Name)
	}
	return names
}

// insert adds a service that is not started. The caller holds ss.mu, except in newServices.
func (ss *Services) insert(ctx context.Context, s ServiceConfig) *service {
	r := &service{
		ServiceConfig: s, ready: make(chan struct{}), done: make(chan struct{}),
	}
	r.ctx, r.cancel = context.WithCancel(ctx)
	r.setReady = func() { ss.roster.setReady(r) }
	ss.roster.add(r)
	return r
}

// Run implements shoal.Broker.RunService.
func (ss *Services) Run(ctx context.Context, s ServiceConfig) error {
	r, err := ss.add(ctx, s)
	if err != nil {
		return err
	}
	select {
	case <-r.done:
	case <-ctx.Done():
	case <-ss.b.Stopped():
	}
	ss.remove(r)
	return nil
}

// add returns the service for a call of Run.
func (ss *Services) add(ctx context.Context, s ServiceConfig) (*service, error) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	r := ss.roster.named(s.Name)
	switch c := ss.consumers.Get(s.Name); {
	case r == nil:
		r = ss.insert(ctx, s)
		if ss.started {
			ss.spawn(r)
		}
	case c != nil && c.Feed == nil: // the caller would end a WithSubscription, and run nothing
		return nil, errs.Invalidf("shoal: RunService: a subscription of this broker has the Name %q; "+
			"give the service another one", s.Name)
	case r.owned:
		return nil, fmt.Errorf("shoal: RunService: the service %q runs already: %w", s.Name, errs.ErrStarted)
	}
	r.owned = true
	return r, nil
}

// remove ends a service and waits for it.
func (ss *Services) remove(r *service) {
	r.cancel()
	ss.mu.Lock()
	started := ss.started // otherwise Start finds the service cancelled
	ss.mu.Unlock()
	if started {
		<-r.done
	}
	r.setReady()
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.roster.remove(r)
}

// Start runs the services.
func (ss *Services) Start() {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.started = true
	for _, r := range ss.roster.all() {
		ss.spawn(r)
	}
}

func (ss *Services) spawn(r *service) {
	r.log = ss.b.Logger().With("service", r.Name)
	err := ss.b.Spawn(func(life context.Context) {
		defer close(r.done)
		defer r.cancel()
		defer context.AfterFunc(life, r.cancel)()
		r.supervise(ss.b)
	})
	if err != nil { // Shutdown has begun
		close(r.done)
	}
}

// handlerGrace returns how long Shutdown lets the handler of a subscription go on. The node needs
// the rest of the time to store its sessions and to leave. There is always a limit, because a
// handler may wait for the end of its context.
func handlerGrace(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline) / 10 * 9
	}
	return metrics.StallTime
}

// stopFirst ends the services that stop when Shutdown starts, and waits for them until ctx ends.
func (ss *Services) stopFirst(ctx context.Context) {
	grace, cancel := context.WithTimeout(ctx, handlerGrace(ctx))
	defer cancel()
	ss.mu.Lock()
	var first []*service
	for _, r := range ss.roster.all() {
		switch {
		case !ss.started:
		case r.Once:
			r.cancel()
			first = append(first, r)
		case ss.consumers.Get(r.Name) != nil: // it returns by itself after its handler
			context.AfterFunc(grace, r.cancel)
			first = append(first, r)
		}
	}
	ss.mu.Unlock()
	for _, r := range first {
		select {
		case <-r.done:
		case <-ctx.Done():
		}
	}
}

// Kill ends all services without waiting for them.
func (ss *Services) Kill() {
	for _, r := range ss.roster.all() {
		r.cancel()
	}
}

// AwaitReady returns when no service holds the clients back.
func (ss *Services) AwaitReady(ctx context.Context) error {
	for r := ss.roster.firstHolding(); r != nil; r = ss.roster.firstHolding() {
		refusal := &errs.Error{
			ReasonCode: packets.ServerUnavailable,
			Reason:     fmt.Sprintf("the service %s is not ready", r.Name),
		}
		select {
		case <-r.ready:
			continue
		case <-ctx.Done():
			refusal.Err = ctx.Err()
		case <-ss.b.Stopping():
			refusal.Err = errs.ErrClosed
		}
		return refusal
	}
	return nil
}

// Problems describes the trouble of the services on this node.
func (ss *Services) Problems() (list []string) {
	for _, r := range ss.roster.all() {
		if problem := r.problem(); problem != "" {
			who := "the service " + r.Name + onNode(ss.b)
			list = append(list, who+" "+forStatus(ss.b, problem))
		}
	}
	return list
}
