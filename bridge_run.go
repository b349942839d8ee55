package shoal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/packets"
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
	for _, br := range partsOf(b).cfg.bridges {
		errs = append(errs, checkBridge("WithBridge", br))
		if br == nil {
			continue
		}
		name := br.Name()
		if names[name] {
			errs = append(errs, fmt.Errorf("shoal: WithBridge: two bridges have the Name %q; give each its own", name))
		}
		names[name] = true
		_, err := partsOf(b).hooks.add(fmt.Sprintf("WithBridge %q", name), br)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// checkBridge checks the name and the configuration of a bridge that the function caller has got.
func checkBridge(caller string, br Bridge) error {
	if br == nil {
		return fmt.Errorf("shoal: %s: nil", caller)
	}
	var errs []error
	name := br.Name()
	if err := validateName(name); err != nil {
		errs = append(errs, fmt.Errorf("shoal: %s: %T: Name %q: %w", caller, br, name, err))
	}
	if v, ok := br.(interface{ Validate() error }); ok {
		if err := v.Validate(); err != nil {
			errs = append(errs, fmt.Errorf("shoal: %s %q: %w", caller, name, err))
		}
	}
	return errors.Join(errs...)
}

// checkNoHook returns an error if a bridge is a hook, because hooks are fixed by New.
func checkNoHook(caller string, br Bridge) error {
	found, err := new(hooks).add(caller, br)
	if found {
		return fmt.Errorf("shoal: %s %q: it has the methods of a hook, and hooks cannot change; "+
			"give those to WithHook in a value of their own", caller, br.Name())
	}
	return err
}

// bridges runs the bridges of a broker. It implements engine.Bridges.
type bridges struct {
	b *Broker

	mu    sync.Mutex
	hosts []*BridgeHost // replaced, and never changed
	// ctx ends when the bridges are to stop. It is nil until Start.
	ctx    context.Context //nolint:containedctx // for bridges that are added later
	cancel context.CancelFunc
}

func (bs *bridges) init(b *Broker) {
	bs.b = b
	for _, br := range partsOf(b).cfg.bridges {
		h := bs.newHost(br)
		holdClientsFor(h)
		bs.hosts = append(bs.hosts, h)
	}
	bs.announce()
	partsOf(b).engine.SetRefusing(partsOf(b).cfg.refusing)
}

// announceAgain is announce after the consumers have changed.
func (bs *bridges) announceAgain() {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if bs.b != nil { // otherwise init announces them
		bs.announce()
	}
}

// announce tells the engine which bridges there are. The caller holds bs.mu, except in New.
func (bs *bridges) announce() {
	names := make([]string, len(bs.hosts))
	for i, h := range bs.hosts {
		names[i] = h.name
	}
	names = append(names, partsOf(bs.b).consumers.LetterNames()...)
	partsOf(bs.b).engine.SetBridges(names)
}

func (bs *bridges) newHost(br Bridge) *BridgeHost {
	h := &BridgeHost{b: bs.b, bridge: br, name: br.Name(), created: time.Now()}
	h.inventoryHandle = bs.b.inventoryHandle
	h.id = bridgePrefix + h.name
	h.log = inventory.RememberWarnings(partsOf(bs.b).engine.Logger().With("bridge", h.name))
	h.status = &bridgeStatus{state: BridgeWaiting}
	return h
}

// holdClientsFor closes the gate until a bridge has subscribed.
func holdClientsFor(h *BridgeHost) { statusOf(h).hold = h.b.addHold("the bridge "+h.name, h.id) }

func (bs *bridges) all() []*BridgeHost {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return bs.hosts
}

// Start binds all bridges and runs each on a goroutine, until Stop or the end of life.
func (bs *bridges) Start(life context.Context) {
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

// bind calls Bind. It returns an error if that panics.
func (h *BridgeHost) bind() error {
	return guard.Call(h.log, func() error {
		h.bridge.Bind(h)
		return nil
	})
}

// bridgeTask is the goroutine of a bridge.
type bridgeTask struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when it has returned
}

// start runs a bridge that has been bound. The caller holds bs.mu.
func (bs *bridges) start(h *BridgeHost) {
	ctx, cancel := context.WithCancel(bs.ctx)
	h.task = &bridgeTask{cancel, make(chan struct{})}
	go func() {
		defer close(h.task.done)
		h.run(ctx)
	}()
}

// running returns an error unless the bridges run. The caller holds bs.mu.
func (bs *bridges) running() error {
	switch {
	case bs.ctx == nil:
		return ErrNotStarted
	case bs.ctx.Err() != nil:
		return ErrClosed
	}
	return nil
}

// named returns the bridge with a name, or nil. The caller holds bs.mu.
func (bs *bridges) named(name string) *BridgeHost {
	for _, h := range bs.hosts {
		if h.name == name {
			return h
		}
	}
	return nil
}

// find is named for a caller that does not hold bs.mu.
func (bs *bridges) find(name string) *BridgeHost {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	return bs.named(name)
}

// deadLettersOf returns nil unless a bridge is active on this node.
func (bs *bridges) deadLettersOf(name string) *deadletters.Store {
	if h := bs.find(name); h != nil {
		return deadLetterStore(h)
	}
	return nil
}

func (bs *bridges) add(br Bridge) error {
	if err := checkBridge("AddBridge", br); err != nil {
		return err
	}
	if err := checkNoHook("AddBridge", br); err != nil {
		return err
	}
	h := bs.newHost(br)
	if err := h.bind(); err != nil {
		return err
	}
	if err := bs.insert(h); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(partsOf(bs.b).engine.Life(), membership.LeaseWait)
	defer cancel()
	statusOf(h).hold.Await(ctx) // afterwards the status says that it has not subscribed
	return nil
}

// insert starts a bridge that is added while the broker runs.
func (bs *bridges) insert(h *BridgeHost) error {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if err := bs.running(); err != nil {
		return err
	}
	if bs.named(h.name) != nil {
		return fmt.Errorf("shoal: AddBridge: there is a bridge %q already; remove it first", h.name)
	}
	holdClientsFor(h)
	bs.hosts = append(slices.Clip(bs.hosts), h)
	bs.announce()
	bs.start(h)
	return nil
}

func (bs *bridges) remove(ctx context.Context, name string) error {
	bs.mu.Lock()
	h := bs.named(name)
	err := bs.running()
	bs.mu.Unlock()
	switch {
	case err != nil:
		return err
	case h == nil:
		return fmt.Errorf("shoal: RemoveBridge: there is no bridge %q", name)
	}
	if err := checkNoHook("RemoveBridge", h.bridge); err != nil {
		return err
	}
	h.task.cancel()
	statusOf(h).hold.Release()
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
func (bs *bridges) Stop(ctx context.Context) {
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

// A bridge has inboxPatience to call Subscribe, before awaitInbox takes it for one without an
// inbox.
const (
	inboxPatience = 30 * time.Second
	inboxInterval = 20 * time.Millisecond
)

// awaitInbox returns when a message to the inbox of a bridge would reach its session. That session
// also exists while the bridge is being replaced.
func (bs *bridges) awaitInbox(ctx context.Context, name string) error {
	spread := BridgeSubscription{Inbox: true, Spread: true}
	for !inproc.IsSubscribed(partsOf(bs.b).engine, inboxOf(name), spread.filters(name, nil)[0]) {
		h := bs.find(name)
		refusal := &Error{ReasonCode: packets.TopicNameInvalid}
		if h == nil {
			refusal.Reason = fmt.Sprintf("there is no bridge %q", name)
			return refusal
		}
		if s := statusOf(h).asked.Load(); s != nil && !s.Inbox ||
			s == nil && time.Since(h.created) > inboxPatience {
			refusal.Reason = fmt.Sprintf("the bridge %q takes no messages from other bridges", name)
			return refusal
		}
		if !syncx.Sleep(ctx, inboxInterval) {
			return ctx.Err()
		}
	}
	return nil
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
			h.setFailure(nil)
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
			h.setFailure(err)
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
		holdSubscription(h, nil, nil)
	}()
	if h.bindErr != nil {
		return fmt.Errorf("shoal: Bind: %w", h.bindErr)
	}
	h.log.Info("bridge started")
	h.enter(BridgeRunning, nil)
	return h.bridge.Run(ctx, h)
}

// bridgeStatus is the state behind a BridgeStatus.
type bridgeStatus struct {
	hold    *inproc.Hold // set before the bridge starts
	asked   atomic.Pointer[BridgeSubscription]
	filters atomic.Pointer[[]string] // of that Subscribe, or of SetFilters; for the status

	mu       sync.Mutex
	state    BridgeState
	since    time.Time
	err      error
	restarts uint64
	sub      *Subscription
	store    *deadletters.Store // of sub

	reported problem // see SetProblem
	failure  problem // of Run; see lastingFailure
}

// statusOf returns the state of a bridge. See partsOf.
func statusOf(h *BridgeHost) *bridgeStatus { return h.status.(*bridgeStatus) }

// problem is a reason why a bridge does not deliver, with the time since which there has been one.
type problem struct {
	text  string
	since time.Time
}

func (p *problem) set(err error) {
	if err == nil {
		*p = problem{}
		return
	}
	if p.text == "" {
		p.since = time.Now()
	}
	p.text = deadletters.Shorten(err.Error())
}

// lastingFailure returns the error of Run until the bridge has recovered from it. A bridge that
// fails again and again is running for a moment each time. The caller holds s.mu.
func (s *bridgeStatus) lastingFailure() problem {
	if s.state != BridgeFailed && time.Since(s.since) >= longestRestart ||
		s.sub != nil && namedOf(s.sub).Delivered() > 0 {
		s.failure = problem{}
	}
	return s.failure
}

func (h *BridgeHost) setFailure(err error) {
	statusOf(h).mu.Lock()
	defer statusOf(h).mu.Unlock()
	statusOf(h).failure = statusOf(h).lastingFailure()
	statusOf(h).failure.set(err)
}

// holdSubscription replaces the subscription of the bridge, and closes the one before. sub may be
// nil.
func holdSubscription(h *BridgeHost, sub *Subscription, store *deadletters.Store) {
	s := statusOf(h)
	s.mu.Lock()
	old, oldStore := s.sub, s.store
	s.failure = s.lastingFailure()
	s.sub = sub
	s.store = store
	s.reported = problem{}
	s.mu.Unlock()
	if old != nil {
		_ = old.Close() // cannot fail
		h.delivered.Add(namedOf(old).Delivered())
		oldStore.Stop()
	}
}

// deadLetterStore returns nil unless the bridge has a subscription.
func deadLetterStore(h *BridgeHost) *deadletters.Store {
	statusOf(h).mu.Lock()
	defer statusOf(h).mu.Unlock()
	return statusOf(h).store
}

// enter changes the state and tells the observers.
func (h *BridgeHost) enter(state BridgeState, err error) {
	statusOf(h).mu.Lock()
	changed := statusOf(h).state != state
	statusOf(h).state = state
	if changed {
		statusOf(h).since = time.Now()
	}
	if err != nil {
		statusOf(h).err = err
		statusOf(h).restarts++
	}
	statusOf(h).mu.Unlock()
	if !changed {
		return
	}
	for _, o := range partsOf(h.b).hooks.bridge {
		partsOf(h.b).engine.Guard(func() {
			o.BridgeChanged(BridgeEvent{Bridge: h.name, State: state, Err: err})
		})
	}
}

func (h *BridgeHost) report() BridgeStatus {
	st := BridgeStatus{Name: h.name, Published: h.published.Load(), Failed: h.failed.Load()}
	st.Lag = h.lag.Load()
	statusOf(h).mu.Lock()
	st.State = statusOf(h).state
	st.Since = statusOf(h).since
	st.Err = statusOf(h).err
	st.Restarts = statusOf(h).restarts
	sub, store := statusOf(h).sub, statusOf(h).store
	p := cmp.Or(statusOf(h).reported, statusOf(h).lastingFailure())
	statusOf(h).mu.Unlock()
	if p.text == "" && store != nil {
		p.text, p.since = store.Problem()
	}
	st.Delivered, st.SetAside = h.delivered.Load(), h.setAside.Load()
	letters := deadletters.SessionID(h.name)
	st.DeadLetters, st.DeadLetterBytes = partsOf(h.b).engine.QueueSize(letters)
	id := h.id
	if sub != nil {
		id = namedOf(sub).ClientID()
		st.Delivered += namedOf(sub).Delivered()
	}
	for _, id := range partsOf(h.b).engine.BridgeSessions(h.name) { // some may be left over
		messages, bytes := partsOf(h.b).engine.QueueSize(id)
		st.Queued += messages
		st.QueuedBytes += bytes
	}
	if s := partsOf(h.b).engine.Sessions().Get(id); s != nil {
		st.OldestAge = s.Detail(false).OldestAge
	}
	if p.text == "" && sub != nil {
		p = h.observedProblem(&st, time.Unix(0, namedOf(sub).DeliveredAt()))
	}
	st.Problem, st.ProblemSince = p.text, p.since
	return st
}

// stallTime is how long a bridge may leave messages waiting without finishing one.
const stallTime = metrics.StallTime

// observedProblem returns the problem that the broker sees in an active bridge that reports none,
// for example because it hangs. deliveredAt is when it has last delivered a message.
func (h *BridgeHost) observedProblem(st *BridgeStatus, deliveredAt time.Time) (p problem) {
	now := time.Now()
	idle := min(st.OldestAge, now.Sub(st.Since), partsOf(h.b).engine.Now().Sub(deliveredAt),
		now.Sub(h.letters.Last()))
	if idle >= stallTime {
		p = problem{"it has stopped delivering", now.Add(-idle)}
		if warning, at := inventory.LastWarning(h.log); !at.Before(p.since) {
			p.text += "; its last warning: " + warning
		}
		return p
	}
	kept := st.DeadLetters
	if h.spread.Load() {
		kept = math.MaxInt // its letters may be on another node
	}
	p.text, p.since = h.letters.Problem(now, st.Delivered, kept)
	return p
}

// AcceptsMessages implements inventory.Source.
func (s inventorySource) AcceptsMessages() bool {
	return s.engine.Serving() && !s.engine.Memory().Over()
}

// CountExpired implements inventory.Source.
func (s inventorySource) CountExpired(n uint64) {
	s.engine.Counters().AddDropped(metrics.DropExpired, n)
}
