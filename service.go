package shoal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/consumers"
	"github.com/shoalmq/shoal/packets"
)

// Service is code that runs with the broker. It starts before the broker serves clients, is started
// again after an error or a panic, and ends with [Broker.Shutdown], which waits for it. Its trouble
// is among the Problems of [Broker.ClusterStatus]. A witness runs no services.
type Service struct {
	// Name is for the status and the log. It consists of letters, digits and the characters - _ .
	// Names that begin with "shoal." belong to the packages of this module.
	Name string
	// Once runs the service on one node of the cluster at a time. If that node fails, stops or gets
	// an error from Run, another one takes over. The nodes decide this by a subscription with the
	// same Name. The context of Run ends when its node stops serving, which is before another node
	// takes over. If the node serves again first, it calls Run again.
	// A node that takes over calls Run even if Run has returned nil before.
	//
	// Such a service ends as soon as Shutdown begins. The others go on until the clients have left.
	Once bool
	// HoldClients lets CONNECTs and [Broker.Ready] wait until Run has called report with nil, or
	// has returned nil. Clients that have waited for Limits.ConnectTimeout are refused with Server
	// unavailable (0x88). It cannot be combined with Once.
	HoldClients bool
	// Run does the work until ctx ends. If it returns an error or panics, it is called again after
	// a pause, which grows to 5 seconds. If it returns nil, its work on this node is done.
	//
	// Run may call report on any goroutine: with an error for trouble that it handles itself, and
	// with nil when it is ready, or works again. Errors must contain no secrets.
	Run func(ctx context.Context, b *Broker, report func(error)) error
}

// WithService runs services with the broker. Give all nodes the same ones; the status names a
// service that a node lacks.
func WithService(s ...Service) Option {
	return func(c *config) { c.services = append(c.services, s...) }
}

// ServiceHook is a hook that brings services along, so that [WithHook] is all it needs. [New] calls
// Services once.
type ServiceHook interface {
	Services() []Service
}

// RunService runs a service that was not known to [New]. It may be called before [Broker.Start]. It
// returns nil when ctx ends, the broker stops, or the service is done. If New has got a service
// with that Name, RunService starts no second one, and only ends the first one with ctx. It
// concerns only this node; call it on each.
//
// The error is [ErrStarted] while another call of RunService has the same Name.
func (b *Broker) RunService(ctx context.Context, s Service) error {
	if err := s.validate("RunService"); err != nil {
		return err
	}
	if b.IsWitness() {
		return nil
	}
	r, err := partsOf(b).services.add(ctx, s)
	if err != nil {
		return err
	}
	select {
	case <-r.done:
	case <-ctx.Done():
	case <-partsOf(b).engine.Stopped():
	}
	partsOf(b).services.remove(r)
	return nil
}

func (s *Service) validate(caller string) error {
	if err := validateName(s.Name); err != nil {
		return fmt.Errorf("shoal: %s: Name %q: %w", caller, s.Name, err)
	}
	switch {
	case s.Run == nil:
		return fmt.Errorf("shoal: %s %q: Run is nil", caller, s.Name)
	case s.Once && s.HoldClients:
		return fmt.Errorf("shoal: %s %q: with Once, the other nodes would hold their clients for "+
			"ever; leave out Once or HoldClients", caller, s.Name)
	}
	return nil
}

// services runs the services of a broker.
type services struct {
	b    *Broker
	list atomic.Pointer[[]*service] // replaced under mu, and never changed

	mu      sync.Mutex
	started bool
}

// service is a Service with its state.
type service struct {
	Service
	log      *slog.Logger
	declared bool // New has got it
	owned    bool // a call of RunService ends it; guarded by services.mu

	ctx      context.Context //nolint:containedctx // it may be cancelled before Start
	cancel   context.CancelFunc
	ready    chan struct{} // closed when it holds no clients any more
	setReady func()
	done     chan struct{} // closed when its goroutine has returned

	mu       sync.Mutex
	reported error     // by Run
	failure  error     // of the last Run; see recoveryTime
	began    time.Time // of the present Run; zero during a pause
	logged   time.Time // of the last warning
}

// recoveryTime is how long Run must last until its last failure is no problem any more.
const recoveryTime = 5 * time.Second

// declare checks and adds the services of the options. The broker has no engine yet.
func (ss *services) declare(b *Broker) error {
	ss.b = b
	ss.list.Store(new([]*service))
	var errs []error
	add := func(option string, s Service) *service {
		errs = append(errs, s.validate(option))
		if ss.named(s.Name) != nil {
			errs = append(errs, fmt.Errorf("shoal: %s: the Name %q is there twice", option, s.Name))
		}
		r := ss.insert(context.Background(), s)
		r.declared = true
		return r
	}
	for _, s := range partsOf(b).hooks.services {
		add("WithHook", s)
	}
	for _, s := range partsOf(b).cfg.services {
		add("WithService", s)
	}
	for _, c := range partsOf(b).cfg.consumers {
		errs = append(errs, c.validate())
		add("WithSubscription", Service{Name: c.name, Run: c.run})
	}
	if partsOf(b).cfg.isWitness() {
		ss.list.Store(new([]*service))
	}
	return errors.Join(errs...)
}

func (ss *services) all() []*service { return *ss.list.Load() }

// named returns the service with a name, or nil.
func (ss *services) named(name string) *service {
	for _, r := range ss.all() {
		if r.Name == name {
			return r
		}
	}
	return nil
}

// insert adds a service that is not started. The caller holds ss.mu, except in New.
func (ss *services) insert(ctx context.Context, s Service) *service {
	r := &service{
		Service: s, ready: make(chan struct{}), done: make(chan struct{}),
	}
	r.ctx, r.cancel = context.WithCancel(ctx)
	r.setReady = sync.OnceFunc(func() { close(r.ready) })
	if !s.HoldClients {
		r.setReady()
	}
	ss.list.Store(new(append(slices.Clip(ss.all()), r)))
	return r
}

// add returns the service for a call of RunService.
func (ss *services) add(ctx context.Context, s Service) (*service, error) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	r := ss.named(s.Name)
	switch {
	case r == nil:
		r = ss.insert(ctx, s)
		if ss.started {
			ss.spawn(r)
		}
	case r.owned:
		return nil, fmt.Errorf("shoal: RunService: the service %q runs already: %w", s.Name, ErrStarted)
	}
	r.owned = true
	return r, nil
}

// remove ends a service and waits for it.
func (ss *services) remove(r *service) {
	r.cancel()
	ss.mu.Lock()
	started := ss.started // otherwise start finds the service cancelled
	ss.mu.Unlock()
	if started {
		<-r.done
	}
	r.setReady()
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.list.Store(new(slices.DeleteFunc(slices.Clone(ss.all()),
		func(other *service) bool { return other == r })))
}

func (ss *services) start() {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.started = true
	for _, r := range ss.all() {
		ss.spawn(r)
	}
}

func (ss *services) spawn(r *service) {
	r.log = partsOf(ss.b).engine.Logger().With("service", r.Name)
	err := partsOf(ss.b).engine.Spawn(func(life context.Context) {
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
	return stallTime
}

// stopFirst ends the services that stop when Shutdown begins, and waits for them until ctx ends.
func (ss *services) stopFirst(ctx context.Context) {
	grace, cancel := context.WithTimeout(ctx, handlerGrace(ctx))
	defer cancel()
	ss.mu.Lock()
	var first []*service
	for _, r := range ss.all() {
		switch {
		case !ss.started:
		case r.Once:
			r.cancel()
			first = append(first, r)
		case partsOf(ss.b).consumers.Get(r.Name) != nil: // it returns by itself after its handler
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

// kill ends all services without waiting for them.
func (ss *services) kill() {
	for _, r := range ss.all() {
		r.cancel()
	}
}

// awaitReady returns when neither a service nor a consumer holds the clients back.
func (ss *services) awaitReady(ctx context.Context) error {
	for _, r := range ss.all() {
		if r.isReady() {
			continue
		}
		refusal := &Error{
			ReasonCode: packets.ServerUnavailable,
			Reason:     fmt.Sprintf("the service %s is not ready", r.Name),
		}
		select {
		case <-r.ready:
			continue
		case <-ctx.Done():
			refusal.Err = ctx.Err()
		case <-partsOf(ss.b).engine.Stopping():
			refusal.Err = ErrClosed
		}
		return refusal
	}
	return ss.b.awaitGate(ctx, "")
}

// holdClients lets each authentication wait for the services, whose data it may need.
func (ss *services) holdClients(a *engine.Access) {
	authenticate := a.Authenticate
	a.Authenticate = func(ctx context.Context, c engine.Credentials) (*engine.Principal, error) {
		if err := ss.awaitReady(ctx); err != nil {
			return nil, err
		}
		return authenticate(ctx, c)
	}
	begin := a.Begin
	if begin == nil {
		return
	}
	a.Begin = func(ctx context.Context, c engine.Credentials, method string,
	) (engine.AuthExchange, error) {
		if err := ss.awaitReady(ctx); err != nil {
			return nil, err
		}
		return begin(ctx, c, method)
	}
}

// problems describes the trouble of the services on this node.
func (ss *services) problems() (list []string) {
	for _, r := range ss.all() {
		if problem := r.problem(); problem != "" {
			list = append(list, "the service "+r.Name+ss.where()+" "+ss.forStatus(problem))
		}
	}
	return list
}

// where names this node in a sentence. It is "" without a cluster.
func (ss *services) where() string { return consumers.Where(partsOf(ss.b).engine) }

func (ss *services) forStatus(text string) string {
	return consumers.ForStatus(partsOf(ss.b).engine, text)
}

// supervise runs the service until it is done or has to end.
func (r *service) supervise(b *Broker) {
	var pause time.Duration
	for r.ctx.Err() == nil {
		r.begin()
		err := r.run(b)
		switch {
		case r.ctx.Err() != nil:
			return
		case err == nil:
			r.finish()
			return
		case errors.Is(partsOf(b).engine.Running(), ErrClosed):
			return
		}
		if r.fail(err) >= recoveryTime {
			pause = 0
		}
		pause = guard.NextPause(pause)
		syncx.Sleep(r.ctx, pause)
	}
}

// turnExpiry is how long the session of a service with Once outlives its last node.
const turnExpiry = time.Hour

// run calls Run, or with Once does so whenever it is this node's turn.
func (r *service) run(b *Broker) error {
	call := func(ctx context.Context) error {
		return guard.Call(r.log, func() error { return r.Run(ctx, b, r.report) })
	}
	if !r.Once {
		return call(r.ctx)
	}
	o := inproc.Options{SubscribeOptions: engine.SubscribeOptions{Name: r.Name, Expiry: turnExpiry}}
	whileItsTurn := func(turn context.Context, _ *inproc.Subscription) error {
		err := callWhileServing(turn, b, func(ctx context.Context) error {
			defer r.report(nil)
			return call(ctx)
		})
		if err == nil {
			<-turn.Done() // otherwise the next node would do the same work
		}
		return err
	}
	return inproc.WhileSubscribed(r.ctx, partsOf(b).engine, nil, o, whileItsTurn)
}

// callWhileServing calls fn with a context that ends when this node stops serving, and then again
// when the node serves again. It returns the result of the first call that was not interrupted, or
// nil when ctx or the broker has ended.
func callWhileServing(ctx context.Context, b *Broker, fn func(context.Context) error) (err error) {
	e := partsOf(b).engine
	for ctx.Err() == nil && e.AwaitServing(ctx) == nil {
		serving, cancel := e.WhileServing(ctx)
		if serving.Err() == nil {
			err = fn(serving)
		}
		interrupted := serving.Err() != nil
		cancel()
		if !interrupted {
			return err
		}
	}
	return nil
}

func (r *service) isReady() bool {
	select {
	case <-r.ready:
		return true
	default:
		return false
	}
}

func (r *service) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.began = time.Now()
	r.reported = nil
}

func (r *service) finish() {
	r.mu.Lock()
	r.failure = nil
	r.mu.Unlock()
	r.report(nil)
}

// fail records the error of a Run, and returns how long that Run has lasted.
func (r *service) fail(err error) time.Duration {
	r.warn("a service has failed and is started again", err)
	r.mu.Lock()
	defer r.mu.Unlock()
	lasted := time.Since(r.began)
	r.failure = err
	r.began = time.Time{}
	return lasted
}

// report is the argument of Service.Run.
func (r *service) report(err error) {
	r.mu.Lock()
	r.reported = err
	r.mu.Unlock()
	if err == nil {
		r.setReady()
	} else if !errors.Is(err, ErrClosed) {
		r.warn("a service has a problem", err)
	}
}

// warn logs one error in a minute.
func (r *service) warn(message string, err error) {
	r.mu.Lock()
	due := r.logged.IsZero() || time.Since(r.logged) >= time.Minute
	if due {
		r.logged = time.Now()
	}
	r.mu.Unlock()
	if due {
		r.log.Warn(message, "error", err) //nolint:sloglint // both callers pass a constant
	}
}

// problem returns the rest of a sentence about the service, or "" if it is well.
func (r *service) problem() string {
	r.mu.Lock()
	reported, failure := r.reported, r.failure
	if !r.began.IsZero() && time.Since(r.began) >= recoveryTime {
		failure = nil
	}
	r.mu.Unlock()
	var parts []string
	if !r.isReady() {
		parts = append(parts, "holds the clients back until it is ready")
	}
	if failure != nil {
		parts = append(parts, "has failed and is started again: "+failure.Error())
	} else if reported != nil {
		parts = append(parts, "has a problem: "+reported.Error())
	}
	return strings.Join(parts, ", and ")
}

// companions implements engine.Bridges for all that starts and stops with the broker.
type companions struct{ b *Broker }

// Start implements engine.Bridges.
func (c companions) Start(life context.Context) {
	partsOf(c.b).gate.Start()
	partsOf(c.b).bridges.Start(life)
	partsOf(c.b).services.start()
}

// Stop implements engine.Bridges. The services come first, because they may publish for bridges.
func (c companions) Stop(ctx context.Context) {
	partsOf(c.b).services.stopFirst(ctx)
	partsOf(c.b).bridges.Stop(ctx)
}
