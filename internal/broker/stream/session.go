package stream

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// A node makes sure that a history has its filters before it accepts a message for it. The owner
// node adds those of the other nodes, and removes the rest; see settings.go.
//
// A session stays where a failover has brought it, unless that node has no streams.

var errNotCreated = errors.New("the stream has not been created yet")

// session is a session that this node has needed.
type session struct {
	turn turn
	// checked is 1 more than the term in which this node has found its filters there, or 0.
	checked atomic.Uint64
}

// Create returns when the streams collect the messages of a tenant, or those of no tenant for "".
// It costs little if they do already.
func (st *Store) Create(ctx context.Context, tenant string) error {
	return st.createAll(ctx, tenant, st.names)
}

// CreateFor is Create for only the streams that get a message, so its cost does not grow with the
// other streams.
func (st *Store) CreateFor(ctx context.Context, topic string) error {
	tenant, own := naming.SplitTenant(topic)
	if own == "" || own[0] == '$' { // behind the prefix of a tenant, a wildcard matches these
		return st.Create(ctx, tenant)
	}
	var room [8]string
	return st.createAll(ctx, tenant, st.byFilter.Load().AppendMatches(room[:0], own))
}

func (st *Store) createAll(ctx context.Context, tenant string, names []string) error {
	if tenant != "" && st.b.Tenants().Policy(tenant).Deleted {
		return nil
	}
	for _, name := range names {
		if err := st.create(ctx, name, tenant); err != nil {
			return err
		}
	}
	return nil
}

func (st *Store) create(ctx context.Context, name, tenant string) error {
	id := naming.StreamID(name, tenant)
	s := st.sessionOf(id)
	isDone := func() bool {
		_, exists := st.ownerOf(id)
		return exists && s.checked.Load() == st.term()+1
	}
	if isDone() {
		return nil
	}
	if err := s.turn.take(ctx); err != nil {
		return err
	}
	defer s.turn.end()
	if isDone() {
		return nil
	}
	s.checked.Store(0)
	if err := st.b.AwaitServing(ctx); err != nil {
		return err
	}
	term := st.term()
	if !inproc.HasFilters(st.b, id, filtersOf(id, st.cfg.Streams[name])) {
		if err := st.subscribe(ctx, id, false); err != nil {
			return err
		}
	}
	s.checked.Store(term + 1)
	return nil
}

// term changes when this node is evicted. The others then remove its filters.
func (st *Store) term() uint64 {
	if cl := st.b.Cluster(); cl != nil {
		return cl.Term()
	}
	return 0
}

// atOnce is the number of histories whose filters are changed at the same time.
const atOnce = 32

// applyFilters gives the histories on this node the filters that the nodes ask for.
func (st *Store) applyFilters(ctx context.Context) error {
	if st.cfg.Restoring(ctx) { // it brings sessions whose subscriptions come last
		return nil
	}
	st.mu.Lock()
	mayRemove := st.settings.isHeard
	st.mu.Unlock()
	var running sync.WaitGroup
	var failure atomic.Pointer[error]
	slots := make(chan struct{}, atOnce)
	for _, id := range st.b.SystemSessions(naming.KindStream, "") {
		name, _, _ := naming.SplitStreamID(id)
		wanted, ok := st.Wanted(name)
		filters := filtersOf(id, wanted)
		hasAll := inproc.HasFilters(st.b, id, filters)
		if !ok || hasAll && (!mayRemove || inproc.CountFilters(st.b, id) == len(filters)) {
			continue
		}
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			if err := st.fetch(ctx, id, mayRemove); err != nil {
				failure.Store(new(fmt.Errorf("the filters of the stream %s cannot be changed: %w", name, err)))
			}
		})
	}
	running.Wait()
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}

func (st *Store) sessionOf(id string) *session {
	st.mu.Lock()
	defer st.mu.Unlock()
	s := st.sessions[id]
	if s == nil {
		s = &session{turn: make(turn, 1)}
		st.sessions[id] = s
	}
	return s
}

func filtersOf(id string, s Stream) []string {
	_, tenant, _ := naming.SplitStreamID(id)
	filters := []string{id}
	for _, f := range s.Filters {
		if tenant == "" || f[0] != '$' { // a tenant has no such topics
			filters = append(filters, naming.TenantPrefix(tenant)+f)
		}
	}
	return filters
}

// subscribe creates a session or brings it here, and gives it the filters that the nodes ask for.
// With QoS 2, it recognises a message that its publisher repeats after a failover.
func (st *Store) subscribe(ctx context.Context, id string, removesOthers bool) error {
	name, _, _ := naming.SplitStreamID(id)
	wanted, _ := st.Wanted(name)
	err := inproc.Claim(ctx, st.b, id, filtersOf(id, wanted), inproc.Options{
		SubscribeOptions: engine.SubscribeOptions{Name: name, QoS: 2},
		QueuedBytes:      wanted.room(), KeepsFilters: !removesOthers,
	})
	if err != nil {
		return err
	}
	h, err := st.historyOf(ctx, id)
	if err == nil { // before its first message, which a failure would otherwise give position 1
		_, err = h.numbering(ctx)
	}
	if errors.Is(err, engine.ErrSessionBusy) {
		return nil // another node has fetched it
	}
	return err
}

// fetchTimeout limits the time for which Fetch tries to get one session.
const fetchTimeout = 15 * time.Second

// Fetch brings the sessions here whose owner nodes have no streams, and so would neither
// serve them nor remove old messages. It also forgets the sessions of deleted tenants.
func (st *Store) Fetch(ctx context.Context) error {
	st.mu.Lock()
	sessions := maps.Clone(st.sessions)
	st.mu.Unlock()
	var all []error
	for id := range sessions {
		_, tenant, _ := naming.SplitStreamID(id)
		owner, exists := st.ownerOf(id)
		if !exists && tenant != "" && st.b.Tenants().Policy(tenant).Deleted {
			st.mu.Lock()
			delete(st.sessions, id)
			st.mu.Unlock()
		}
		if exists && st.hasNoStreams(owner) {
			all = append(all, st.fetch(ctx, id, false))
		}
	}
	return errors.Join(all...)
}

// fetch is subscribe for a session that exists.
func (st *Store) fetch(ctx context.Context, id string, removesOthers bool) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	s := st.sessionOf(id)
	if err := s.turn.take(ctx); err != nil {
		return err
	}
	defer s.turn.end()
	if _, exists := st.ownerOf(id); !exists {
		return nil
	}
	return st.subscribe(ctx, id, removesOthers)
}

// hasNoStreams reports whether another node has answered that it does not know settingsRequest. A
// node with any stream keeps the streams of the others too.
func (st *Store) hasNoStreams(node string) bool {
	st.mu.Lock()
	defer st.mu.Unlock()
	p, isHeard := st.settings.peers[node]
	return isHeard && p.streams == nil
}
