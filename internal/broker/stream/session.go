package stream

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	"github.com/shoalmq/shoal/internal/state/record"
)

// A node gives a session its own filters once, when it first needs the session. So while nodes with
// other filters replace the earlier ones, the filters of the node that has started last apply.
//
// A session stays where a failover has brought it, unless that node does not have the stream.

// Level is the format level from which a cluster has streams.
const Level = engine.DirectLevel

var errNotCreated = errors.New("the stream has not been created yet")

// session is a session that this node has needed.
type session struct {
	turn    turn
	checked atomic.Bool // it has had the filters of this node
}

// Create returns when the streams collect the messages of a tenant, or those of no tenant for "".
// It costs little if they do already. A cluster needs Level.
func (st *Store) Create(ctx context.Context, tenant string) error {
	if tenant != "" && st.b.Tenants().Policy(tenant).Deleted {
		return nil
	}
	for name := range st.cfg.Streams {
		if err := st.create(ctx, name, tenant); err != nil {
			return err
		}
	}
	return nil
}

func (st *Store) create(ctx context.Context, name, tenant string) error {
	id := streamname.SessionID(name, tenant)
	s := st.sessionOf(id)
	isDone := func() bool {
		_, exists := st.ownerOf(id)
		return exists && s.checked.Load()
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
	s.checked.Store(false)
	if err := st.b.AwaitServing(ctx); err != nil {
		return err
	}
	if !inproc.HasOnlyFilters(st.b, id, st.filtersOf(id)) {
		if err := st.subscribe(ctx, id); err != nil {
			return err
		}
	}
	s.checked.Store(true)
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

func (st *Store) filtersOf(id string) []string {
	name, tenant, _ := streamname.SplitSession(id)
	filters := []string{id}
	for _, f := range st.cfg.Streams[name].Filters {
		if tenant == "" || f[0] != '$' { // a tenant has no such topics
			filters = append(filters, tenancy.Prefix(tenant)+f)
		}
	}
	return filters
}

// subscribe creates a session or brings it here, and gives it the filters of this node. With QoS 2,
// it recognises a message that its publisher repeats after a failover.
func (st *Store) subscribe(ctx context.Context, id string) error {
	name, _, _ := streamname.SplitSession(id)
	sub, err := inproc.Subscribe(ctx, st.b, id, st.filtersOf(id), inproc.Options{
		SubscribeOptions: engine.SubscribeOptions{Name: name, QoS: 2, RetainHandling: 2},
		QueuedBytes:      st.cfg.Streams[name].room(), Idle: true,
	})
	if err != nil {
		return err
	}
	_ = sub.Close() // cannot fail
	syncx.Notify(st.wake)
	return nil
}

// fetchTimeout limits the time for which Fetch tries to get one session.
const fetchTimeout = 15 * time.Second

// Fetch brings the sessions here whose owner nodes do not have their streams, and so would neither
// serve them nor remove old messages. It also forgets the sessions of deleted tenants.
func (st *Store) Fetch(ctx context.Context) error {
	st.mu.Lock()
	sessions := maps.Clone(st.sessions)
	st.mu.Unlock()
	lacks := make(map[string]func(string) bool) // by node
	var all []error
	for id, s := range sessions {
		name, tenant, _ := streamname.SplitSession(id)
		owner, exists := st.ownerOf(id)
		if !exists && tenant != "" && st.b.Tenants().Policy(tenant).Deleted {
			st.mu.Lock()
			delete(st.sessions, id)
			st.mu.Unlock()
		}
		if !exists || owner == st.b.NodeName() {
			continue
		}
		if lacks[owner] == nil {
			lacks[owner] = st.askWhatLacks(ctx, owner)
		}
		if lacks[owner](name) {
			all = append(all, st.fetch(ctx, id, s))
		}
	}
	return errors.Join(all...)
}

func (st *Store) fetch(ctx context.Context, id string, s *session) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	if err := s.turn.take(ctx); err != nil {
		return err
	}
	defer s.turn.end()
	return st.subscribe(ctx, id)
}

// askWhatLacks returns a function that reports whether a node is known to lack a stream.
func (st *Store) askWhatLacks(ctx context.Context, node string) func(name string) bool {
	ctx, cancel := context.WithTimeout(ctx, membership.LeaseWait)
	defer cancel()
	answer, err := st.b.Cluster().Ask(ctx, node, namesRequest, record.New())
	if err != nil { // a node without any stream does not know the request
		unknown := membership.IsUnknownRequest(err)
		return func(string) bool { return unknown }
	}
	var names []string
	for r, _ := record.Open(answer); r != nil && r.More(); {
		names = append(names, r.String())
	}
	return func(name string) bool { return !slices.Contains(names, name) }
}

func (st *Store) serveNames(context.Context, string, []byte) ([]byte, error) {
	answer := record.New()
	for _, name := range slices.Sorted(maps.Keys(st.cfg.Streams)) {
		answer = codec.AppendString(answer, name)
	}
	return answer, nil
}
