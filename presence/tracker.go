package presence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// Config has the options of a [Tracker].
type Config struct {
	// Publish makes one node of the cluster publish each event below [Topic]. Give all nodes the
	// same value.
	Publish bool
	Logger  *slog.Logger // default: slog.Default
}

// Tracker records the connections of one node, and lets the program watch those of all nodes. Pass
// it to [shoal.WithHook], and call [Tracker.Run]. Its methods may be called concurrently.
type Tracker struct {
	cfg     Config
	changes *changes      // for record
	highest atomic.Uint64 // the greatest Number that this node has seen in the table
	logged  atomic.Int64  // the minute of the last warning, in Unix time

	hooked  atomic.Bool // a broker has the Tracker as its hook
	running atomic.Bool
	ready   chan struct{} // closed when broker and table are set, and old records are corrected
	stopped chan struct{} // closed when Run has returned
	broker  *shoal.Broker
	table   *shoal.Table
	memory  *memory.Budget

	mu       sync.Mutex
	local    map[string]localClient // by key
	offline  int                    // the size of those that have no connection
	watchers []*changes             // is replaced, never changed, when one is removed
}

// localClient is a client that is connected to this node, or whose end is not recorded yet.
type localClient struct {
	event Event // without its Node
	// connections is 2 during a takeover, in which the old one may be reported after the new one.
	connections int
	written     uint64 // the Number with which event was last written
}

// maxUnrecorded limits the size of the ends that wait while the table cannot be written. Beyond it,
// a client's record gets the reason NodeDown.
const maxUnrecorded = 16 << 20

// New returns a Tracker.
func New(c Config) *Tracker {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return &Tracker{
		cfg: c, changes: newChanges(), local: make(map[string]localClient),
		ready: make(chan struct{}), stopped: make(chan struct{}),
	}
}

// Connected implements [shoal.ConnectObserver].
func (t *Tracker) Connected(e shoal.ConnectedEvent) {
	key := keyOf(e.Client.ClientID)
	event := t.newEvent(&e.Client, Connected)
	t.mu.Lock()
	c, known := t.local[key]
	if known && c.connections == 0 {
		t.offline -= c.event.size()
	}
	t.local[key] = localClient{event: event, connections: c.connections + 1}
	t.mu.Unlock()
	t.changes.add([]string{key})
}

// Disconnected implements [shoal.DisconnectObserver].
func (t *Tracker) Disconnected(e shoal.DisconnectedEvent) {
	key := keyOf(e.Client.ClientID)
	event := t.newEvent(&e.Client, reasonOf(&e))
	t.mu.Lock()
	switch c := t.local[key]; {
	case c.connections == 0: // an earlier hook has panicked, so Connected was not called
	case c.connections > 1:
		c.connections--
		t.local[key] = c
	case t.offline >= maxUnrecorded:
		delete(t.local, key)
	default:
		t.local[key] = localClient{event: event}
		t.offline += event.size()
	}
	t.mu.Unlock()
	t.changes.add([]string{key})
}

// NodeChanged implements [shoal.NodeObserver].
func (t *Tracker) NodeChanged(e shoal.NodeEvent) {
	if !e.Up {
		t.changes.add(nil)
	}
}

// ReservedTopics implements [shoal.TopicReserver], so that no client can forge an event.
func (t *Tracker) ReservedTopics() []string {
	t.hooked.Store(true)
	return []string{Topic}
}

func (t *Tracker) newEvent(c *shoal.ClientInfo, why Reason) Event {
	e := eventOf(c.ClientID, why)
	if c.Principal != nil {
		e.User = c.Principal.Name
	}
	t.stamp(&e)
	return e
}

// step is the least by which a Number rises in the table. It leaves room for the event that a
// watcher makes when a record has gone, as after a restore.
const step = 2

// stamp gives an event the present time, and a Number. That is the time in microseconds, so that it
// still rises after all data was lost, unless the table has a greater one from another clock.
func (t *Tracker) stamp(e *Event) {
	e.Time = time.Now().Truncate(time.Microsecond).UTC()
	e.Number = max(uint64(max(0, e.Time.UnixMicro())), t.highest.Load()+step)
}

// Run records the connections of b until ctx ends or the broker stops. It may be called before the
// broker is started, and only once. The last clients of a node that stops may go offline with the
// reason [NodeDown], at a single broker only after its next start.
func (t *Tracker) Run(ctx context.Context, b *shoal.Broker) error {
	if t.running.Swap(true) {
		return fmt.Errorf("presence: Run can be called only once: %w", shoal.ErrStarted)
	}
	defer close(t.stopped)
	if !t.hooked.Load() {
		return errors.New("presence: the Tracker gets no connections; pass it to shoal.WithHook")
	}
	if b.IsWitness() {
		return nil // it has no clients
	}
	t.broker = b
	t.table = b.Table(tableName)
	t.memory = inventory.Of(b).Memory()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begin := sync.OnceFunc(func() {
		wg.Go(func() { t.record(ctx) })
		wg.Go(func() { t.forget(ctx) })
		if t.cfg.Publish {
			wg.Go(func() { t.publish(ctx) })
		}
	})
	err := t.table.Watch(ctx, func(_ context.Context, keys []string) {
		t.changes.add(keys)
		t.mu.Lock()
		watchers := t.watchers
		t.mu.Unlock()
		for _, w := range watchers {
			w.add(keys)
		}
		begin()
	})
	if errors.Is(err, shoal.ErrClosed) || ctx.Err() != nil {
		return nil
	}
	return err
}

var errNotRunning = errors.New("presence: the Tracker is not running; call its method Run")

// awaitReady waits until Run has corrected the records of this node's last run.
func (t *Tracker) awaitReady(ctx context.Context) error {
	hint := time.NewTimer(10 * time.Second)
	defer hint.Stop()
	for {
		select {
		case <-t.ready:
			return nil
		case <-t.stopped:
			return shoal.ErrClosed
		case <-ctx.Done():
			if !t.running.Load() {
				return fmt.Errorf("%w: %w", errNotRunning, ctx.Err())
			}
			return ctx.Err()
		case <-hint.C:
			if !t.running.Load() {
				return errNotRunning
			}
			t.cfg.Logger.Warn("presence waits until the broker is started and serves clients")
		}
	}
}

// Get returns the last event of a client. If there is none, the client is offline with the reason
// [Unknown]. Get asks no other node, but waits while this one does not serve clients.
func (t *Tracker) Get(ctx context.Context, clientID string) (Event, error) {
	if err := t.awaitReady(ctx); err != nil {
		return Event{}, err
	}
	r, err := t.table.Get(ctx, keyOf(clientID))
	if e := decode(r); e.Number != 0 || err != nil {
		return e, err
	}
	return eventOf(clientID, Unknown), nil
}

// follow returns changes that get the keys of all writes, until stop is called.
func (t *Tracker) follow() (c *changes, stop func()) {
	c = newChanges()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.watchers = append(t.watchers, c)
	return c, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		i := slices.Index(t.watchers, c)
		t.watchers = slices.Concat(t.watchers[:i], t.watchers[i+1:])
	}
}

// sleep waits for d. It returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// retry calls fn until it succeeds or ctx ends. The pause grows to 5 s. Of all failures, one in a
// minute is logged.
func (t *Tracker) retry(ctx context.Context, what string, fn func() error) error {
	for pause := 100 * time.Millisecond; ctx.Err() == nil; pause = min(2*pause, 5*time.Second) {
		err := fn()
		if err == nil {
			return nil
		}
		minute := time.Now().Unix() / 60
		if ctx.Err() == nil && !errors.Is(err, shoal.ErrClosed) && t.logged.Swap(minute) != minute {
			t.cfg.Logger.Warn("presence is out of date, and is tried again", "step", what, "error", err)
		}
		sleep(ctx, pause)
	}
	return ctx.Err()
}
