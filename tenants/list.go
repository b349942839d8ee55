package tenants

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

// Tenant describes a tenant.
type Tenant struct {
	Name  string
	State State
	// Problem says in plain English what its limits have refused, dropped or slowed down in the
	// last minute, or why its deletion has not ended yet. It is empty if there is nothing to say.
	Problem string
	// Limits are its own. Effective are those that apply, with the defaults; a field without a
	// limit is Unlimited.
	Limits, Effective Limits
	Usage             Usage
	Traffic           Traffic
}

// Usage is what a tenant has in the whole cluster. The fields are those of [Limits].
type Usage struct {
	Connections      int64
	Sessions         int64
	Subscriptions    int64
	QueuedBytes      int64
	RetainedMessages int64
	RetainedBytes    int64
	DelayedMessages  int64
	DelayedBytes     int64
}

// Traffic counts what has crossed the connections of a tenant on all nodes, since it was created.
// Messages are PUBLISH packets, and bytes are those of all MQTT packets. Each node stores its part
// every 30 seconds and when it stops, so a node that fails loses what it has counted since. So does
// one that stops without a majority, and it loses more if it could not store its part for longer.
type Traffic struct {
	MessagesReceived uint64
	MessagesSent     uint64
	BytesReceived    uint64
	BytesSent        uint64
}

// query is what one Manager asks all, as JSON. It selects the tenant Name, or else the first Limit
// ones after After that start with Prefix.
type query struct {
	Name, Prefix, After string
	Limit               int
}

func (q *query) selects(name string) bool {
	return name > q.After && strings.HasPrefix(name, q.Prefix)
}

// share is the answer of a node for one tenant.
type share struct {
	Name    string
	Usage   limits.TenantUsage
	Traffic limits.TenantTraffic
	Problem string   `json:",omitempty"`
	Effects []string `json:",omitempty"` // of its limits
	// HasHistory says that a stream keeps messages for the tenant on the node. They are no Usage.
	HasHistory bool `json:",omitempty"`
}

// answerTimeout limits the wait for another node.
const answerTimeout = 2 * time.Second

// List returns a page of the tenants whose names start with prefix, in the order of their names. It
// has those with limits of their own, with anything in the broker, or with traffic, but none that
// are [Deleted]. It asks all nodes.
func (m *Manager) List(ctx context.Context, prefix string, p shoal.Paging,
) (shoal.Page[Tenant], error) {
	var page shoal.Page[Tenant]
	after, err := base64.RawURLEncoding.DecodeString(p.Cursor)
	if err != nil || p.Limit < 0 {
		return page, fmt.Errorf("%w: the cursor must be Page.Next, and the limit must not be negative",
			shoal.ErrInvalidArgument)
	}
	if err := m.state.Await(ctx); err != nil {
		return page, err
	}
	limit := min(cmp.Or(p.Limit, 100), pageLen)
	q := query{Prefix: prefix, After: string(after), Limit: limit + 1}
	first := firstNames{m: m, q: &q}
	if err := first.addStored(ctx); err != nil {
		return page, err
	}
	shares, unanswered := m.ask(ctx, &q)
	page.Unanswered = unanswered
	for name := range shares {
		first.add(name)
	}
	names := first.list
	if len(names) > limit {
		names = names[:limit]
		page.Next = base64.RawURLEncoding.EncodeToString([]byte(names[limit-1]))
	}
	for _, name := range names {
		t, err := m.describe(ctx, name, shares[name])
		if err != nil {
			return shoal.Page[Tenant]{}, err
		}
		page.Items = append(page.Items, t)
	}
	return page, nil
}

// Get describes one tenant, which may be [Deleted]. The error is [ErrUnknownTenant] if there is
// none. With a [*shoal.UnansweredError], the result lacks what is on those nodes.
func (m *Manager) Get(ctx context.Context, tenant string) (Tenant, error) {
	if err := checkName(tenant); err != nil {
		return Tenant{}, err
	}
	if err := m.state.Await(ctx); err != nil {
		return Tenant{}, err
	}
	shares, unanswered := m.ask(ctx, &query{Name: tenant})
	t, err := m.describe(ctx, tenant, shares[tenant])
	_, stored := m.recordOf(tenant)
	for _, s := range shares[tenant] {
		stored = stored || s.HasHistory
	}
	switch {
	case err != nil:
		return Tenant{}, err
	case len(unanswered) > 0:
		return t, &shoal.UnansweredError{Nodes: unanswered}
	case !stored && t.Usage == Usage{} && t.Traffic == Traffic{}:
		return Tenant{}, fmt.Errorf("%w: %q; names differ by case", ErrUnknownTenant, tenant)
	}
	return t, nil
}

// ask returns the answers of all nodes, by tenant and by node.
func (m *Manager) ask(ctx context.Context, q *query,
) (shares map[string]map[string]share, unanswered []shoal.Unanswered) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	request, _ := json.Marshal(q) // it has only numbers and strings
	shares = make(map[string]map[string]share)
	for _, a := range limiterOf(m).AskManagers(ctx, request) {
		var list []share
		if err := cmp.Or(a.Err, json.Unmarshal(a.Data, &list)); err != nil {
			unanswered = append(unanswered, shoal.Unanswered{Node: a.Node, Reason: err.Error()})
		}
		for _, s := range list {
			if shares[s.Name] == nil {
				shares[s.Name] = make(map[string]share)
			}
			shares[s.Name][a.Node] = s
		}
	}
	return shares, unanswered
}

// answer answers a query for this node.
func (m *Manager) answer(ctx context.Context, request []byte) ([]byte, error) {
	var q query
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, err
	}
	names := []string{q.Name}
	if q.Name == "" {
		first := firstNames{m: m, q: &q}
		first.addPresent()
		names = first.list
	}
	list := make([]share, len(names))
	for i, name := range names {
		traffic, err := m.meter.read(ctx, name)
		if err != nil {
			return nil, err
		}
		list[i] = share{
			Name: name, Usage: limiterOf(m).Usage(name), Traffic: traffic,
			Problem:    m.obstacleOf(name),
			Effects:    limiterOf(m).Effects(name),
			HasHistory: m.hasHistory(name),
		}
	}
	return json.Marshal(list)
}

// hasHistory reports whether a stream has a session for a tenant on this node.
func (m *Manager) hasHistory(tenant string) bool {
	return len(limiterOf(m).Engine().StreamSessions(tenant)) > 0
}

// describe adds up the answers of the nodes, and the stored traffic of the others.
func (m *Manager) describe(ctx context.Context, name string, byNode map[string]share,
) (Tenant, error) {
	r, _ := m.recordOf(name)
	t := Tenant{Name: name, State: r.State, Limits: r.Limits}
	m.mu.Lock()
	t.Effective = effective(r.Limits, m.defaults)
	m.mu.Unlock()
	var traffic limits.TenantTraffic
	var effects []string
	for _, s := range byNode {
		t.Usage.include(&s.Usage)
		t.Problem = cmp.Or(t.Problem, s.Problem)
		traffic = traffic.Plus(s.Traffic)
		effects = append(effects, s.Effects...)
	}
	if len(effects) > 0 && !t.State.isGone() {
		slices.Sort(effects)
		t.Problem = "in the last minute, " + strings.Join(slices.Compact(effects), "; ")
	}
	o := shoal.TableListOptions{Prefix: trafficKey(name, "")}
	err := eachRecord(ctx, m.meter.table, o, func(r shoal.Record) bool {
		_, node := splitTrafficKey(r.Key)
		if _, answered := byNode[node]; !answered {
			traffic = traffic.Plus(decodeTraffic(r.Value))
		}
		return true
	})
	t.Traffic = Traffic(traffic)
	return t, err
}

// include adds the usage on one node. Retained and delayed messages are on all of them.
func (u *Usage) include(node *limits.TenantUsage) {
	u.Connections += node.Connections
	u.Sessions += node.Sessions
	u.Subscriptions += node.Subscriptions
	u.QueuedBytes += node.QueuedBytes
	u.RetainedMessages = max(u.RetainedMessages, node.RetainedMessages)
	u.RetainedBytes = max(u.RetainedBytes, node.RetainedBytes)
	u.DelayedMessages = max(u.DelayedMessages, node.DelayedMessages)
	u.DelayedBytes = max(u.DelayedBytes, node.DelayedBytes)
}
