package presence

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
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

// Tracker records the connections of one node, and lets the application watch those of all nodes.
// Pass it to [shoal.WithHook]. Its methods may be called concurrently.
type Tracker struct {
	cfg     Config
	changes *changes      // for record
	highest atomic.Uint64 // the greatest Number that this node has seen in the table
	unnamed atomic.Uint64 // counts the watchers without a Name

	// state is loaded when the next fields are set, and the records of the last run are corrected.
	state  *inventory.Startup
	broker *shoal.Broker
	table  *shoal.Table
	memory *memory.Budget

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
		state: inventory.NewStartup(errNoHook),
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
	t.state.Expect() // the program's own hook may pass on only this call and the events
	return []string{Topic}
}

// Services implements [shoal.ServiceHook].
func (t *Tracker) Services() []shoal.Service {
	t.state.Expect()
	return []shoal.Service{t.service()}
}

func (t *Tracker) service() shoal.Service {
	return shoal.Service{Name: inventory.PresenceService, Run: t.run}
}

func (t *Tracker) newEvent(c *shoal.ClientInfo, why Reason) Event {
	e := eventOf(c.ClientID, why)
	if c.Principal != nil {
		e.User = c.Principal.Name
	}
	t.stamp(&e)
	return e
}

// step is the least by which a Number rises in the table. It leaves space for the event that a
// watcher makes when a record has gone, as after a restore.
const step = 2

// stamp gives an event the present time, and a Number. That is the time in microseconds, so that it
// still rises after all data was lost, unless the table has a greater one from another clock.
func (t *Tracker) stamp(e *Event) {
	e.Time = time.Now().Truncate(time.Microsecond).UTC()
	e.Number = max(uint64(max(0, e.Time.UnixMicro())), t.highest.Load()+step)
}

var errNoHook = errors.New("presence: the Tracker gets no connections; pass it to shoal.WithHook")

// Run is not needed, because the broker runs its Tracker. It waits until ctx ends or the broker
// stops, and ends the Tracker then.
func (t *Tracker) Run(ctx context.Context, b *shoal.Broker) error {
	if !t.state.IsExpected() {
		return errNoHook
	}
	if err := b.RunService(ctx, t.service()); err != nil {
		return err
	}
	t.state.SetStopped()
	return nil
}

// run records the connections of b. The last clients of a node that stops may go offline with the
// reason NodeDown, at a single broker only after its next start.
func (t *Tracker) run(ctx context.Context, b *shoal.Broker, report func(error)) error {
	err := t.state.Bind(ctx, b, func() {
		t.broker = b
		t.table = b.Table(tableName)
		t.memory = inventory.Of(b).Memory()
		inventory.Of(b).SetCommon("presence.Config.Publish", strconv.FormatBool(t.cfg.Publish))
	})
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	begin := sync.OnceFunc(func() {
		wg.Go(func() { t.record(ctx, report) })
		wg.Go(func() { t.forget(ctx) })
		if t.cfg.Publish {
			publisher := shoal.Service{Name: tableName, Once: true, Run: t.publish}
			wg.Go(func() { _ = b.RunService(ctx, publisher) }) // nothing else has its name
		}
	})
	return t.table.Watch(ctx, func(_ context.Context, keys []string) {
		t.changes.add(keys)
		t.mu.Lock()
		watchers := t.watchers
		t.mu.Unlock()
		for _, w := range watchers {
			w.add(keys)
		}
		begin()
	})
}

// Get returns the last event of a client. If there is none, the client is offline with the reason
// [Unknown]. Get asks no other node, but waits while this one does not serve clients.
func (t *Tracker) Get(ctx context.Context, clientID string) (Event, error) {
	if err := t.state.Await(ctx); err != nil {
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
