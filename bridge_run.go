package shoal

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"time"
)

// Each bridge runs on its own goroutine. It starts before the broker accepts clients, is
// restarted after an error, and is the first part that stops when the broker shuts down.

// A bridge that has failed is restarted after firstRestart. The pause doubles after each
// further failure, up to longestRestart. It is reset when the bridge has run for
// longestRestart.
const (
	firstRestart   = 500 * time.Millisecond
	longestRestart = 30 * time.Second
)

// addBridges checks the bridges, and registers them as hooks.
func (b *Broker) addBridges() error {
	var errs []error
	names := make(map[string]bool)
	for _, br := range b.cfg.bridges {
		if br == nil {
			errs = append(errs, errors.New("shoal: WithBridge: nil"))
			continue
		}
		name := br.Name()
		if err := validateName(name); err != nil {
			errs = append(errs, fmt.Errorf("shoal: WithBridge: %T: Name %q: %w", br, name, err))
		}
		if names[name] {
			errs = append(errs, fmt.Errorf("shoal: WithBridge: two bridges have the Name %q; give each its own", name))
		}
		names[name] = true
		if v, ok := br.(interface{ Validate() error }); ok {
			if err := v.Validate(); err != nil {
				errs = append(errs, fmt.Errorf("shoal: WithBridge %q: %w", name, err))
			}
		}
		_, err := b.hooks.add(fmt.Sprintf("WithBridge %q", name), br)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// bridges runs the bridges of a broker. It implements engine.Bridges.
type bridges struct {
	b     *Broker
	hosts []*BridgeHost
	// cancel stops the bridges, and done is closed when all have returned. Both are nil until
	// Start.
	cancel context.CancelFunc
	done   chan struct{}
}

func (bs *bridges) init(b *Broker) {
	bs.b = b
	for _, br := range b.cfg.bridges {
		h := &BridgeHost{b: b, bridge: br, name: br.Name()}
		h.id = bridgePrefix + h.name
		h.log = b.engine.Logger().With("bridge", h.name)
		h.status.state = BridgeWaiting
		bs.hosts = append(bs.hosts, h)
	}
}

// Start binds all bridges and runs each on a goroutine, until Stop or the end of life.
func (bs *bridges) Start(life context.Context) {
	if len(bs.hosts) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(life)
	bs.cancel, bs.done = cancel, make(chan struct{})
	for _, h := range bs.hosts {
		h.bridge.Bind(h)
	}
	var running sync.WaitGroup
	for _, h := range bs.hosts {
		running.Go(func() { h.run(ctx) })
	}
	if len(bs.b.cfg.cluster) > 0 {
		running.Go(func() { bs.redeliverFromFailed(ctx) })
	}
	go func() {
		running.Wait()
		close(bs.done)
	}()
}

// Stop stops all bridges, and waits for them until ctx ends.
func (bs *bridges) Stop(ctx context.Context) {
	if bs.cancel == nil {
		return
	}
	bs.cancel()
	select {
	case <-bs.done:
	case <-ctx.Done():
	}
}

// redeliverInterval is how often redeliverFromFailed looks for messages.
const redeliverInterval = 5 * time.Second

// redeliverFromFailed gives the messages of spread bridges on failed nodes to the other members
// of their groups. This node has restored their sessions, but no bridge connects to those until
// the failed node is back.
func (bs *bridges) redeliverFromFailed(ctx context.Context) {
	tick := time.NewTicker(redeliverInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		for _, name := range bs.b.engine.FailedNodes() {
			for _, h := range bs.hosts {
				if h.spread.Load() {
					bs.b.engine.RedeliverGroupMessages(h.id + "@" + name)
				}
			}
		}
	}
}

// run runs the bridge, and restarts it after errors, until the broker stops.
func (h *BridgeHost) run(ctx context.Context) {
	pause := firstRestart
	for ctx.Err() == nil {
		began := time.Now()
		err := h.once(ctx)
		switch {
		case ctx.Err() != nil:
		case errors.Is(err, ErrTakenOver):
			h.log.Info("the bridge now runs on another node")
			continue
		default:
			if err == nil {
				err = errors.New("shoal: Run has returned before its context has ended")
			}
			if time.Since(began) >= longestRestart {
				pause = firstRestart
			}
			wait := pause/2 + rand.N(pause/2)
			h.log.Warn("a bridge has failed and will be restarted", "error", err, "pause", wait)
			h.enter(BridgeFailed, err)
			select {
			case <-time.After(wait):
			case <-ctx.Done():
			}
			pause = min(2*pause, longestRestart)
		}
	}
	h.enter(BridgeStopped, nil)
}

// once runs the bridge until it returns, and closes its subscription.
func (h *BridgeHost) once(ctx context.Context) (err error) {
	defer func() {
		if p := recover(); p != nil {
			h.log.Error("panic in a bridge", "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("shoal: panic in the bridge: %v", p)
		}
		h.status.mu.Lock()
		sub := h.status.sub
		h.status.sub = nil
		h.status.mu.Unlock()
		if sub != nil {
			_ = sub.Close() // cannot fail
			h.delivered.Add(sub.named.Delivered())
		}
	}()
	h.log.Info("bridge started")
	h.enter(BridgeRunning, nil)
	return h.bridge.Run(ctx, h)
}

// bridgeStatus is the state behind a BridgeStatus.
type bridgeStatus struct {
	mu       sync.Mutex
	state    BridgeState
	since    time.Time
	err      error
	restarts uint64
	sub      *Subscription
}

func (s *bridgeStatus) hold(sub *Subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sub = sub
}

// enter changes the state and tells the observers.
func (h *BridgeHost) enter(state BridgeState, err error) {
	h.status.mu.Lock()
	changed := h.status.state != state
	h.status.state = state
	if changed {
		h.status.since = time.Now()
	}
	if err != nil {
		h.status.err = err
		h.status.restarts++
	}
	h.status.mu.Unlock()
	if !changed {
		return
	}
	for _, o := range h.b.hooks.bridge {
		h.b.engine.Guard(func() {
			o.BridgeChanged(BridgeEvent{Bridge: h.name, State: state, Err: err})
		})
	}
}

func (h *BridgeHost) report() BridgeStatus {
	st := BridgeStatus{Name: h.name, Published: h.published.Load(), Failed: h.failed.Load()}
	h.status.mu.Lock()
	st.State, st.Since, st.Err, st.Restarts = h.status.state, h.status.since, h.status.err,
		h.status.restarts
	sub := h.status.sub
	h.status.mu.Unlock()
	st.Delivered = h.delivered.Load()
	id := h.id
	if sub != nil {
		id = sub.named.ClientID()
		st.Delivered += sub.named.Delivered()
	}
	st.Queued, st.QueuedBytes = h.b.engine.QueueSize(id)
	return st
}
