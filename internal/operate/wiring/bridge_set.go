package wiring

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// Bridge is the internal form of shoal.Bridge.
type Bridge struct {
	Name string
	Bind func(h *BridgeHost)
	Run  func(ctx context.Context) error
	// CheckRemoval returns an error if the bridge must stay.
	CheckRemoval func() error
}

// Bridges runs the bridges of a broker, and is the broker as each of them sees it.
//
// Each bridge runs on its own goroutine. It starts before the broker accepts clients, is restarted
// after an error, and stops when the broker starts to shut down. It reads a persistent session
// through package inproc, and keeps its dead letters through package deadletters. All methods may
// be called concurrently.
type Bridges struct {
	b   *engine.Broker
	app *Application

	mu     sync.Mutex
	hosts  []*BridgeHost // replaced, and never changed
	adding []string      // the names that reserve has taken
	// ctx ends when the bridges are to stop. It is nil until Start.
	ctx    context.Context //nolint:containedctx // for bridges that are added later
	cancel context.CancelFunc
}

// newBridges returns the bridges that shoal.New has got.
func newBridges(app *Application) *Bridges {
	bs := &Bridges{b: app.b, app: app}
	for _, br := range app.cfg.Bridges {
		h := bs.newHost(br)
		h.holdClients()
		bs.hosts = append(bs.hosts, h)
	}
	bs.announce()
	return bs
}

// consumerAdded tells the engine of the name under which a new consumer keeps dead letters.
func (bs *Bridges) consumerAdded() {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.announce()
}

// announce tells the engine which bridges there are. The caller holds bs.mu, except in newBridges.
func (bs *Bridges) announce() {
	var names []string
	for _, h := range bs.hosts {
		names = append(names, h.name)
	}
	names = append(names, bs.app.Consumers.letterNames()...)
	bs.b.SetBridges(names)
}

func (bs *Bridges) newHost(br Bridge) *BridgeHost {
	h := &BridgeHost{
		set: bs, b: bs.b, bridge: br, name: br.Name, created: time.Now(),
		state: BridgeWaiting,
	}
	h.id = naming.BridgePrefix + h.name
	h.log = inventory.RememberWarnings(bs.b.Logger().With("bridge", h.name))
	return h
}

// holdClients closes the gate until the bridge has subscribed.
func (h *BridgeHost) holdClients() { h.hold = h.set.app.Hold("the bridge "+h.name, h.id) }

func (bs *Bridges) all() []*BridgeHost {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return bs.hosts
}

// Start binds all bridges and runs each on a goroutine, until Stop or the end of life.
func (bs *Bridges) Start(life context.Context) {
	for _, h := range bs.all() {
		h.bindErr = h.bind()
	}
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.ctx, bs.cancel = context.WithCancel(life)
	for _, h := range bs.hosts {
		bs.start(h)
	}
}

// task is the goroutine of a bridge.
type task struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when it has returned
}

// start runs a bridge that has been bound. The caller holds bs.mu.
func (bs *Bridges) start(h *BridgeHost) {
	ctx, cancel := context.WithCancel(bs.ctx)
	h.task = &task{cancel, make(chan struct{})}
	go func() {
		defer close(h.task.done)
		h.run(ctx)
	}()
}

// running returns an error unless the bridges run. The caller holds bs.mu.
func (bs *Bridges) running() error {
	switch {
	case bs.ctx == nil:
		return errs.ErrNotStarted
	case bs.ctx.Err() != nil:
		return errs.ErrClosed
	}
	return nil
}

// named returns the bridge with a name, or nil. The caller holds bs.mu.
func (bs *Bridges) named(name string) *BridgeHost {
	for _, h := range bs.hosts {
		if h.name == name {
			return h
		}
	}
	return nil
}

// find is named for a caller that does not hold bs.mu.
func (bs *Bridges) find(name string) *BridgeHost {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return bs.named(name)
}

// Names returns the names of the bridges.
func (bs *Bridges) Names() (names []string) {
	for _, h := range bs.all() {
		names = append(names, h.name)
	}
	return names
}

// Has reports whether there is a bridge with a name.
func (bs *Bridges) Has(name string) bool { return bs.find(name) != nil }

// deadLettersOf returns nil unless a bridge is active on this node.
func (bs *Bridges) deadLettersOf(name string) *deadletters.Store {
	if h := bs.find(name); h != nil {
		return h.deadLetterStore()
	}
	return nil
}

// Add implements shoal.Broker.AddBridge.
func (bs *Bridges) Add(br Bridge) error {
	if err := bs.reserve(br.Name); err != nil {
		return err
	}
	h := bs.newHost(br)
	err := h.bind()
	if err == nil {
		err = bs.insert(h)
	}
	bs.unreserve(br.Name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(bs.b.Life(), membership.LeaseWait)
	defer cancel()
	h.hold.Await(ctx) // afterwards the status says that it has not subscribed
	return nil
}

// reserve takes the name of a bridge before its Bind is called, because a bridge that is refused
// may be the one that runs.
func (bs *Bridges) reserve(name string) error {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if err := bs.running(); err != nil {
		return err
	}
	if bs.named(name) != nil || slices.Contains(bs.adding, name) {
		return errs.Invalidf("shoal: AddBridge: there is a bridge %q already; remove it first", name)
	}
	bs.adding = append(bs.adding, name)
	return nil
}

func (bs *Bridges) unreserve(name string) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.adding = slices.DeleteFunc(bs.adding, func(other string) bool { return other == name })
}

// insert starts a bridge that is added while the broker runs.
func (bs *Bridges) insert(h *BridgeHost) error {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if err := bs.running(); err != nil {
		return err
	}
	h.holdClients()
	bs.hosts = append(slices.Clip(bs.hosts), h)
	bs.announce()
	bs.start(h)
	return nil
}

// Remove implements shoal.Broker.RemoveBridge.
func (bs *Bridges) Remove(ctx context.Context, name string) error {
	bs.mu.Lock()
	h := bs.named(name)
	err := bs.running()
	bs.mu.Unlock()
	switch {
	case err != nil:
		return err
	case h == nil:
		return errs.Invalidf("shoal: RemoveBridge: there is no bridge %q", name)
	}
	if err := h.bridge.CheckRemoval(); err != nil {
		return errs.Invalid(err)
	}
	h.task.cancel()
	h.hold.Release()
	select {
	case <-h.task.done:
	case <-ctx.Done():
		return ctx.Err()
	}
	bs.mu.Lock()
	defer bs.mu.Unlock()
	bs.hosts = slices.DeleteFunc(slices.Clone(bs.hosts), func(o *BridgeHost) bool { return o == h })
	bs.announce()
	return nil
}

// Stop stops all bridges, and waits for them until ctx ends.
func (bs *Bridges) Stop(ctx context.Context) {
	var running []chan struct{}
	bs.mu.Lock()
	if bs.cancel != nil {
		bs.cancel()
		for _, h := range bs.hosts {
			running = append(running, h.task.done)
		}
	}
	bs.mu.Unlock()
	for _, done := range running {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
}
