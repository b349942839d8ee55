package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// Limits are the limits of one history.
type Limits struct {
	Age   time.Duration // 0 for none
	Bytes int64
}

// room returns the size at which the queue refuses messages, because its keeper is too far behind.
func (l Limits) room() int { return int(l.Bytes + max(l.Bytes/8, 32<<20)) }

// Stream is what the application has declared.
type Stream struct {
	Filters []string // sorted, without the prefix of a tenant
	Limits
}

// Config is the configuration of a Store.
type Config struct {
	Streams map[string]Stream // by name
	// Restoring reports whether a backup is being restored. A stream then writes no records of its
	// own, which would take the positions of restored messages.
	Restoring func(context.Context) bool
}

// Store has the streams of one node. All methods may be called concurrently.
type Store struct {
	b    *engine.Broker
	cfg  Config
	wake chan struct{} // there is a new history

	names []string // of Config.Streams
	// byFilter has those names for each filter that any node asks for.
	byFilter atomic.Pointer[topics.Index[string]]

	filled atomic.Int64 // the number of histories on this node that have messages

	adding    sync.Mutex // keeps the calls of addUp in order; it is taken before mu
	mu        sync.Mutex
	settings  settings
	histories map[string]*history // of the sessions on this node, by ClientID
	unkept    []*history          // the new ones among them, which wait for a keeper
	sessions  map[string]*session // that this node has needed, by ClientID
	failures  map[string]error    // of the keepers, by ClientID
}

// NewStore returns the Store of a broker that has not been started.
func NewStore(b *engine.Broker, cfg Config) *Store {
	st := &Store{
		b: b, cfg: cfg, wake: make(chan struct{}, 1), histories: make(map[string]*history),
		sessions: make(map[string]*session), failures: make(map[string]error),
	}
	st.settings = settings{peers: make(map[string]peer), sum: cfg.Streams}
	st.settings.isHeard = b.Cluster() == nil
	st.names = slices.Sorted(maps.Keys(cfg.Streams))
	st.indexFilters(cfg.Streams)
	b.SetStreams(roomOf(cfg.Streams))
	if cl := b.Cluster(); cl != nil {
		cl.Handle(pageRequest, st.servePage)
		cl.Handle(settingsRequest, st.serveSettings)
	}
	return st
}

// readTimeout is how long a request that does not follow is tried, and how long each attempt takes.
const readTimeout = 30 * time.Second

// Read returns a page, from whichever node has the history. While that moves or fails over, Read
// tries again: until ctx ends if the request follows, and otherwise for readTimeout.
func (st *Store) Read(ctx context.Context, r *Request) (*Page, error) {
	began := time.Now()
	for pause := membership.CallRetryInterval; ; pause = min(2*pause, time.Second) {
		p, err := st.readOnce(ctx, r)
		switch {
		case errors.Is(err, errs.ErrNoSession):
			return emptyPage(ctx, r)
		case err == nil, errors.Is(err, ErrBeyondEnd):
			return p, err
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case errors.Is(st.b.Running(), errs.ErrClosed):
			return nil, errs.ErrClosed
		case !r.Follow && time.Since(began) > readTimeout:
			return nil, fmt.Errorf("%w: the stream cannot be read: %w", errs.ErrNotServing, err)
		}
		syncx.Sleep(ctx, pause)
	}
}

// emptyPage is the page of a tenant that has no history yet.
func emptyPage(ctx context.Context, r *Request) (*Page, error) {
	if r.Start.Kind == FromPosition && r.Start.Number > 1 {
		return nil, ErrBeyondEnd
	}
	if r.Follow && !syncx.Sleep(ctx, time.Second) {
		return nil, ctx.Err()
	}
	return &Page{Next: 1}, nil
}

func (st *Store) readOnce(ctx context.Context, r *Request) (*Page, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	if err := st.b.AwaitServing(ctx); err != nil {
		return nil, err
	}
	owner, exists := st.ownerOf(r.SessionID)
	switch {
	case !exists:
		return nil, errorForMissing(r.SessionID)
	case owner == st.b.NodeName():
		return st.readHere(ctx, r)
	}
	st.sessionOf(r.SessionID) // so that Fetch knows it
	answer, err := st.b.Cluster().Ask(ctx, owner, pageRequest, r.encode())
	if err != nil {
		return nil, err
	}
	return decodeAnswer(answer)
}

// errorForMissing returns the error for a session that this node does not know. All serving nodes
// know it before it has a message, because its filters need routes on all of them.
func errorForMissing(id string) error {
	if _, tenant, _ := naming.SplitStreamID(id); tenant == "" {
		return errNotCreated
	}
	return errs.ErrNoSession
}

// ownerOf returns the node that has a session, which is "" without a cluster.
func (st *Store) ownerOf(id string) (node string, exists bool) {
	cl := st.b.Cluster()
	if cl == nil {
		return "", st.b.Sessions().IsAwake(id) || st.b.Sessions().Has(id) // the first is faster
	}
	if p := cl.State().Placement(id); p != nil && p.Owner != "" {
		return p.Owner, true
	}
	return "", false
}

func (st *Store) servePage(ctx context.Context, _ string, request []byte) ([]byte, error) {
	r, err := decodeRequest(request)
	if err != nil {
		return nil, err
	}
	return encodeAnswer(st.readHere(ctx, &r))
}

func (st *Store) readHere(ctx context.Context, r *Request) (*Page, error) {
	h, err := st.historyOf(ctx, r.SessionID)
	if err != nil {
		return nil, err
	}
	return h.read(ctx, r)
}

// historyOf returns the history of a session on this node. The error is ErrSessionBusy if the
// session is elsewhere, or about to go to a node that has the stream.
func (st *Store) historyOf(ctx context.Context, id string) (*history, error) {
	name, _, _ := naming.SplitStreamID(id)
	if _, ok := st.Wanted(name); !ok || !st.b.Serving() {
		return nil, engine.ErrSessionBusy
	}
	q, err := st.b.OpenStream(ctx, id)
	if err != nil {
		return nil, err
	}
	state, _ := q.State()
	st.mu.Lock()
	defer st.mu.Unlock()
	h := st.histories[id]
	if h == nil || h.queue != q || h.opened < state.Opening.Count {
		h = newHistory(st, id, q, state.Opening.Count)
		st.histories[id] = h
		st.unkept = append(st.unkept, h)
		syncx.Notify(st.wake)
	}
	return h, nil
}

// watchInterval is how often Keep looks for sessions that a failover or a restore has brought.
const watchInterval = time.Second

// Keep runs a keeper for each history on this node, until ctx ends.
func (st *Store) Keep(ctx context.Context) {
	var keepers sync.WaitGroup
	defer keepers.Wait()
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	st.findHistories(ctx)
	for {
		for _, h := range st.takeUnkept() {
			keepers.Go(func() { st.keep(ctx, h) })
		}
		select {
		case <-tick.C:
			st.findHistories(ctx)
		case <-st.wake:
		case <-ctx.Done():
			return
		}
	}
}

// findHistories gives each session of a stream on this node its history, and counts the histories
// that have messages.
func (st *Store) findHistories(ctx context.Context) {
	for _, id := range st.b.SystemSessions(naming.KindStream, "") {
		if st.isKnown(id) {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, watchInterval)
		_, _ = st.historyOf(limited, id) // the next round tries again
		cancel()
	}
	var filled int64
	for _, h := range st.allHistories() {
		if h.oldestAt.Load() != 0 {
			filled++
		}
	}
	st.filled.Store(filled)
}

// takeUnkept returns the histories that have no keeper yet. The caller starts their keepers.
func (st *Store) takeUnkept() []*history {
	st.mu.Lock()
	defer st.mu.Unlock()
	unkept := st.unkept
	st.unkept = nil
	return slices.DeleteFunc(unkept, func(h *history) bool { return st.histories[h.id] != h })
}

func (st *Store) isKnown(id string) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.histories[id] != nil
}

func (st *Store) allHistories() []*history {
	st.mu.Lock()
	defer st.mu.Unlock()
	return slices.Collect(maps.Values(st.histories))
}

// keep runs the keeper of a history, and then forgets the history.
func (st *Store) keep(ctx context.Context, h *history) {
	k := keeper{history: h}
	k.run(ctx, func(err error) {
		st.mu.Lock()
		defer st.mu.Unlock()
		delete(st.failures, h.id)
		if err != nil {
			st.failures[h.id] = err
		}
	})
	st.mu.Lock()
	defer st.mu.Unlock()
	delete(st.failures, h.id)
	if st.histories[h.id] == h {
		delete(st.histories, h.id)
	}
}

// Failure returns why a history on this node is not kept within its limits at present, or nil.
func (st *Store) Failure() error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if len(st.failures) == 0 {
		return nil
	}
	id := slices.Min(slices.Collect(maps.Keys(st.failures)))
	name, _, _ := naming.SplitStreamID(id)
	return fmt.Errorf("the stream %s cannot remove old messages or write its index: %w", name,
		st.failures[id])
}

// Usage is what a stream has on one node, for all tenants together.
type Usage struct {
	Bytes     int64
	OldestAge time.Duration
}

// Usage returns the usage of the streams on this node, by their names.
func (st *Store) Usage() map[string]Usage {
	all := make(map[string]Usage)
	for _, h := range st.allHistories() {
		name, _, _ := naming.SplitStreamID(h.id)
		state, _ := h.queue.State()
		u := all[name]
		u.Bytes += int64(state.Bytes)
		if at := h.oldestAt.Load(); at != 0 {
			u.OldestAge = max(u.OldestAge, time.Duration(st.b.Clock().Wall()-at))
		}
		all[name] = u
	}
	return all
}
