package streams

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// feed is the wiring.Feed of a Handler. The handler's session has a subscription with a cursor
// for each history that it reads. A follower reads that history, and offers its messages.
type feed struct {
	p            *parts
	name, stream string
	query        Query
	tenant       string // "+" for all
	topics       string // the filter within a tenant
	// window limits the messages on offer. The followers that are offering share it equally.
	window int

	mu        sync.Mutex
	followers map[string]*follower // by tenant; nil while another node has the session
	failure   error
	missedAt  time.Time
}

const allTenants = "+"

// newFeed checks a query.
func (p *parts) newFeed(h *handler) (*feed, error) {
	q := h.query
	f := &feed{p: p, name: h.name, stream: h.stream, query: q, window: h.options.Window()}
	if h.options.IsSerial() {
		f.window = 1 // so the tenants take turns, and a stop repeats nothing
	}
	f.tenant, f.topics = shoal.SplitTenant(q.Filter)
	if f.tenant == allTenants {
		if q.From != 0 {
			return nil, invalid("each tenant has its own positions, so From needs one tenant")
		}
		q.Filter = shoal.TenantPrefix("any") + f.topics
	}
	_, err := p.newReader(h.stream, &q)
	return f, err
}

// cursorFilter returns the filter of the subscription with the cursor for a tenant's history.
// Nobody publishes to it. The cursor for allTenants only says that the handler has started.
func (f *feed) cursorFilter(tenant string) string {
	if tenant == allTenants {
		return engine.ReservedPrefix + "position/" + f.stream + "/all/tenants"
	}
	return engine.ReservedPrefix + "position/" + f.stream + "/" + tenant
}

// lastSaveTimeout limits the saving of a position after the context of its reader has ended.
const lastSaveTimeout = 2 * time.Second

// Run implements wiring.Feed.
func (f *feed) Run(ctx context.Context, sub *inproc.Subscription) {
	s := f.p.engine.Sessions().Peek(sub.ClientID())
	if s == nil {
		return // the subscription has ended
	}
	t := &feedTurn{feed: f, sub: sub, session: s}
	defer t.end(ctx)
	for {
		err := t.step(ctx)
		if ctx.Err() != nil {
			return
		}
		f.mu.Lock()
		f.failure = err
		f.mu.Unlock()
		if !syncx.Sleep(ctx, saveInterval) {
			return
		}
	}
}

// Reads implements wiring.Feed.
func (f *feed) Reads() naming.StreamFilter {
	return naming.StreamFilter{Tenant: f.tenant, Stream: f.stream, Topics: cmp.Or(f.topics, "#")}
}

// Lag implements wiring.Feed.
func (f *feed) Lag() (lag time.Duration) {
	now := f.p.engine.Clock().Wall()
	for _, fl := range f.allFollowers() {
		if at := fl.oldestArrival(); at != 0 {
			lag = max(lag, time.Duration(now-at))
		}
	}
	return lag
}

// Problem implements wiring.Feed.
func (f *feed) Problem() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.failure != nil && !errors.Is(f.failure, engine.ErrSessionBusy):
		return fmt.Sprintf("cannot read the stream %s: %v", f.stream, f.failure)
	case !f.missedAt.IsZero() && time.Since(f.missedAt) < time.Minute:
		return fmt.Sprintf("has missed messages in the last minute, which the stream %s no longer "+
			"had: let it keep up, or raise the limits of the stream", f.stream)
	}
	return ""
}

func (f *feed) allFollowers() map[string]*follower {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.followers)
}

// feedTurn is the time for which this node is connected to the handler's session.
type feedTurn struct {
	*feed
	sub     *inproc.Subscription
	session *engine.Session
	filters []string // that the session has, sorted
	// hasPut is set if a cursor has changed since the last commit.
	hasPut   bool
	offering atomic.Int32 // see follower
}

// step starts a follower for each history that lacks one, and saves the positions of the others.
// One commit stores the cursors of all tenants.
func (t *feedTurn) step(ctx context.Context) error {
	running := t.allFollowers()
	var all []error
	for tenant, fl := range running {
		hasEnded := fl.hasEnded() // it then begins again at the position that is saved
		isCurrent, err := t.save(fl)
		all = append(all, err)
		if hasEnded || !isCurrent || tenant != "" && t.p.engine.Tenants().Policy(tenant).Deleted {
			t.setFollower(tenant, nil)
			delete(running, tenant)
		}
	}
	all = append(all, t.commit(ctx))
	tenants, err := t.subscribe(ctx)
	if err != nil {
		return err
	}
	hasBegun := t.tenant == allTenants && t.session.Cursor(t.cursorFilter(allTenants)) != nil
	added := make(map[string]*follower)
	for _, tenant := range tenants {
		if running[tenant] != nil {
			continue
		}
		if fl, err := t.newFollower(ctx, tenant, hasBegun); err != nil {
			all = append(all, err)
		} else {
			added[tenant] = fl
		}
	}
	if err := t.commit(ctx); err != nil {
		return err
	}
	for tenant, fl := range added {
		t.startFollower(ctx, tenant, fl)
	}
	if err := errors.Join(all...); err != nil || t.tenant != allTenants || hasBegun {
		return err
	}
	return t.session.PutCursor(t.cursorFilter(allTenants), new(core.Cursor), nil)
}

// subscribe gives the session a subscription for each history to read, and returns their tenants.
func (t *feedTurn) subscribe(ctx context.Context) (tenants []string, err error) {
	filters := []string{t.cursorFilter(t.tenant)}
	tenants = []string{t.tenant}
	if t.tenant == allTenants {
		tenants, err = t.listTenants(ctx)
		for _, tenant := range tenants {
			filters = append(filters, t.cursorFilter(tenant))
		}
	}
	if err != nil || slices.Equal(filters, t.filters) {
		return tenants, err
	}
	if err := t.sub.SetFilters(ctx, filters); err != nil {
		t.sub.Fail(err) // see SetFilters
		return nil, err
	}
	t.filters = filters
	return tenants, nil
}

// listTenants returns the sorted tenants that have a history or a cursor, and are not deleted. A
// list of sessions may lack one that is moving.
func (t *feedTurn) listTenants(ctx context.Context) (tenants []string, _ error) {
	histories, err := inventory.Of(t.p.b).Histories(ctx, naming.StreamPrefix)
	if err != nil {
		return nil, err
	}
	for _, h := range histories {
		if name, tenant, _ := naming.SplitStreamID(h.ClientID); name == t.stream {
			tenants = append(tenants, tenant)
		}
	}
	for _, sub := range t.session.Subscriptions(func(string, string) bool { return true }) {
		if tenant, ok := strings.CutPrefix(sub.TopicFilter, t.cursorFilter("")); ok {
			tenants = append(tenants, tenant)
		}
	}
	slices.Sort(tenants)
	return slices.DeleteFunc(slices.Compact(tenants), func(tenant string) bool {
		return shoal.CheckTenant(tenant) != nil || t.p.engine.Tenants().Policy(tenant).Deleted
	}), nil
}

// setFollower stops the follower for a tenant, if there is one, and notes the next, which may be
// nil.
func (f *feed) setFollower(tenant string, next *follower) {
	f.mu.Lock()
	old := f.followers[tenant]
	delete(f.followers, tenant)
	if next != nil {
		if f.followers == nil {
			f.followers = make(map[string]*follower)
		}
		f.followers[tenant] = next
	}
	f.mu.Unlock()
	if old != nil {
		old.cancel()
		<-old.done
	}
}

// newFollower returns a follower at the cursor of a history. Without one, it starts where the query
// says, or with the oldest message if the history is new to a handler that has started before.
func (t *feedTurn) newFollower(ctx context.Context, tenant string, hasBegun bool,
) (*follower, error) {
	filter := t.topics
	if tenant != "" {
		filter = shoal.TenantPrefix(tenant) + t.topics
	}
	r, err := t.p.readerFor(t.stream, tenant, filter, stream.Start{})
	if err != nil {
		return nil, err
	}
	fl := &follower{
		feed: t.feed, reader: r, filter: t.cursorFilter(tenant), done: make(chan struct{}),
		finished: make(chan struct{}, 1), offering: &t.offering,
	}
	if t.tenant == allTenants {
		r.request.Limit = stream.PageLen / 16 // there is a page for each tenant
	}
	err = t.p.level8.GiveToHandler(ctx, t.name, r.request.SessionID, t.session, fl.filter)
	if err != nil {
		return nil, err
	}
	c := t.session.Cursor(fl.filter)
	if c == nil {
		c, err = t.firstCursor(ctx, r, hasBegun)
		if err == nil {
			err = t.put(fl, c)
		}
	}
	if err != nil {
		return nil, err
	}
	r.resumeWith(c)
	fl.cursor = c
	fl.next = c.Position
	return fl, nil
}

func (t *feedTurn) startFollower(ctx context.Context, tenant string, fl *follower) {
	following, cancel := context.WithCancel(ctx)
	fl.cancel = cancel
	t.setFollower(tenant, fl)
	go fl.run(following, t)
}

func (t *feedTurn) firstCursor(ctx context.Context, r *reader, hasBegun bool,
) (*core.Cursor, error) {
	start, _ := t.query.start()
	c, err := r.newCursor(ctx, start, "")
	wantsAll := hasBegun && start.Kind != stream.FromTime
	if err == nil && (wantsAll || r.wasUnused && t.query.From <= beforeAll) {
		c.Position = beforeAll
	}
	return c, err
}

// beforeAll is the position of a handler for as long as its history is unused. It also precedes the
// messages that a restore may bring.
const beforeAll = 1

// isRestored reports whether a restore has given the handler a position in place of beforeAll,
// which step has yet to notice. The position comes after the messages, so it waits for the restore.
func (t *feedTurn) isRestored(ctx context.Context, fl *follower) bool {
	for t.p.isRestoring(ctx) {
		if !syncx.Sleep(ctx, saveInterval) {
			return true
		}
	}
	if t.p.level8.HasPositionOf(t.name, fl.reader.request.SessionID) {
		return true
	}
	c := t.session.Cursor(fl.filter)
	return c == nil || c.Position != beforeAll
}

// save puts the position of a follower into its cursor, for the next commit. It returns false if a
// restore has brought another position.
func (t *feedTurn) save(fl *follower) (isCurrent bool, err error) {
	stored := t.session.Cursor(fl.filter)
	if stored == nil || stored.Position != fl.cursor.Position {
		return false, nil
	}
	if position := fl.position(); position != stored.Position {
		err = t.put(fl, &core.Cursor{Position: position, Data: stored.Data})
	}
	return true, err
}

func (t *feedTurn) put(fl *follower, c *core.Cursor) error {
	if err := t.session.PutCursor(fl.filter, c.Clone(), nil); err != nil {
		return err
	}
	fl.cursor = c
	t.hasPut = true
	return nil
}

// commit returns when the cursors are stored.
func (t *feedTurn) commit(ctx context.Context) error {
	if !t.hasPut {
		return nil
	}
	err := t.session.AwaitStored(ctx)
	t.hasPut = err != nil
	return err
}

// end stops the followers, and saves their positions.
func (t *feedTurn) end(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastSaveTimeout)
	defer cancel()
	for tenant, fl := range t.allFollowers() {
		t.setFollower(tenant, nil)
		_, _ = t.save(fl) // after an error, the next turn handles some messages again
	}
	_ = t.commit(ctx)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failure = nil
}
