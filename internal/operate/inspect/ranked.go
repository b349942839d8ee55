package inspect

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/monitor"
)

// No index has the clients in the order of their queues, drops or rates, because it would change
// with each message. So each node examines all its sessions for the first page, which most readers
// want alone. For the second page it sorts them all, and keeps that order for the further pages.
// The key of a client is its value, inverted so that the greatest comes first, and then its
// ClientID.

// sortValues has the values by which clients can be sorted.
var sortValues = map[string]func(*monitor.Client) uint64{
	"queued":  func(c *monitor.Client) uint64 { return uint64(c.Queued + c.InFlight) },
	"dropped": func(c *monitor.Client) uint64 { return c.Dropped },
	"rate":    func(c *monitor.Client) uint64 { return uint64(c.MessageRate * 1000) },
}

type rankRequest struct {
	partRequest[sessionQuery]
	// FormerDrops are those of sessions that have moved or ended, by ClientID.
	FormerDrops map[string]uint64
}

func (in *Inspector) rankedClients(ctx context.Context, q sessionQuery, p Paging,
) (page Page[monitor.Client], _ error) {
	c, limit, err := parsePaging("clients by "+q.Sort, p)
	err = cmp.Or(in.beginLocal(ctx), err)
	if err == nil && q.Node != "" {
		err = in.checkNode(q.Node)
	}
	if err != nil {
		return page, err
	}
	r := rankRequest{FormerDrops: make(map[string]uint64)}
	r.Query = q
	r.After = c.After
	r.Limit = limit
	var nodes []string
	for _, former := range askAll(ctx, in.members(), in.formerDrops, none{}) {
		for id, n := range former.answer {
			r.FormerDrops[id] += n
		}
		switch {
		case q.Node != "" && former.node != q.Node:
		case former.err != nil: // so that a silent node does not cost the time of a scan
			page.Unanswered = append(page.Unanswered, unanswered(former.node, former.err))
		default:
			nodes = append(nodes, former.node)
		}
	}
	if in.cluster != nil {
		r.Index = in.cluster.State().MembershipIndex()
	}
	limited, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	var parts []part[monitor.Client]
	for _, a := range askEach(limited, nodes, in.ranked, r) {
		if a.err != nil || len(a.answer.Keys) != len(a.answer.Items) {
			page.Unanswered = append(page.Unanswered,
				unanswered(a.node, cmp.Or(a.err, errMalformed)))
			continue
		}
		parts = append(parts, a.answer)
	}
	if in.clients.take(&page, parts, &c, limit) {
		page.Next = c.String()
	}
	return page, ctx.Err()
}

func (in *Inspector) serveFormerDrops(context.Context, none) (map[string]uint64, error) {
	sums := make(map[string]uint64)
	in.b.Sessions().Histories().AddDropped(sums)
	return sums, nil
}

// rank is the place of a client in a sorted list.
type rank struct {
	inverted uint64
	clientID string
}

const rankDigits = 16

func (r rank) key() string { return fmt.Sprintf("%0*x%s", rankDigits, r.inverted, r.clientID) }

func (r rank) compare(o rank) int {
	return cmp.Or(cmp.Compare(r.inverted, o.inverted), strings.Compare(r.clientID, o.clientID))
}

func (in *Inspector) serveRanked(ctx context.Context, r rankRequest) (part[monitor.Client], error) {
	p := newPart[monitor.Client](r.Limit)
	q := &r.Query
	value := sortValues[r.Query.Sort]
	var after rank
	if r.After != "" {
		if _, err := fmt.Sscanf(r.After, "%16x", &after.inverted); err != nil || len(r.After) < rankDigits {
			return p, invalid("the cursor is damaged; start without one")
		}
		after.clientID = r.After[rankDigits:]
	}
	switch {
	case value == nil:
		return p, errMalformed
	case in.cluster != nil && !in.cluster.IsUp():
		return p, errs.ErrNotServing
	}
	if err := in.b.AwaitSessions(ctx, r.Index); err != nil {
		return p, err
	}
	clients := ranking{
		sessions: in.b.Sessions(), query: q, wanted: newSearch(q.Search), value: value,
		formerDrops: r.FormerDrops,
	}
	switch latest := in.rates.get(); {
	case q.Sort != "rate":
	case r.After != "" && latest != nil: // the first page has measured
		clients.rates = latest.rates
	default:
		clients.rates = in.rates.measure(ctx, in.b.Sessions())
	}
	add := func(at rank, c *monitor.Client) bool {
		return p.add(at.key(), c, len(c.ClientID)+len(c.User))
	}
	order := orderOf{*q, r.Index}
	if r.After == "" {
		in.order.Forget(order)
		clients.first(p.limit+1, add) // one more than the limit shows that the list continues
	} else {
		clients.each(in.order.After(order, after, rank.compare, clients.ranks), add)
	}
	return p, ctx.Err()
}

// orderOf names a sorted list of clients. A failover brings sessions that an earlier order lacks.
type orderOf struct {
	query           sessionQuery
	membershipIndex uint64
}

// ranking finds the clients of this node for one page of a sorted list.
type ranking struct {
	sessions    *engine.Sessions
	query       *sessionQuery
	wanted      search
	value       func(*monitor.Client) uint64
	formerDrops map[string]uint64
	rates       map[string]float64
}

// selects completes the summary of a client, and reports whether the query selects that client.
func (r *ranking) selects(c *monitor.Client, ip netip.Addr) bool {
	c.Dropped += r.formerDrops[c.ClientID]
	c.MessageRate = r.rates[c.ClientID]
	return r.query.selects(c, ip, r.wanted)
}

// all calls fn for each client that the query selects, in the order of their ClientIDs.
func (r *ranking) all(fn func(rank, *monitor.Client)) {
	r.sessions.Summaries(r.query.Prefix, func(c *monitor.Client, ip netip.Addr, ok bool) bool {
		if !strings.HasPrefix(c.ClientID, r.query.Prefix) {
			return false
		}
		if ok && r.selects(c, ip) {
			fn(rank{math.MaxUint64 - r.value(c), c.ClientID}, c)
		}
		return true
	})
}

// first calls add for the first n clients, until add returns false.
func (r *ranking) first(n int, add func(rank, *monitor.Client) bool) {
	best := topClients{size: n}
	r.all(best.add)
	best.trim()
	for i := range best.list {
		if c := &best.list[i]; !add(c.rank, &c.client) {
			return
		}
	}
}

// ranks returns the ranks of all clients.
func (r *ranking) ranks() (list []rank) {
	r.all(func(at rank, _ *monitor.Client) { list = append(list, at) })
	return list
}

// each calls add with the present state of the clients at some ranks, until add returns false. It
// leaves out the clients that have gone, or that the query no longer selects.
func (r *ranking) each(ranks []rank, add func(rank, *monitor.Client) bool) {
	more := true
	for i := 0; more && i < len(ranks); i++ {
		r.sessions.Summaries(ranks[i].clientID,
			func(c *monitor.Client, ip netip.Addr, ok bool) bool {
				if ok && c.ClientID == ranks[i].clientID && r.selects(c, ip) {
					more = add(ranks[i], c)
				}
				return false
			})
	}
}

// topClients keeps the first size clients of those that are added.
type topClients struct {
	size int
	list []rankedClient
	last *rank // of the last one that the previous trim has kept, if it has dropped any
}

type rankedClient struct {
	rank
	client monitor.Client
}

func (t *topClients) add(at rank, c *monitor.Client) {
	if t.last != nil && at.compare(*t.last) > 0 {
		return
	}
	t.list = append(t.list, rankedClient{at, *c})
	if len(t.list) >= 2*t.size {
		t.trim()
	}
}

func (t *topClients) trim() {
	slices.SortFunc(t.list, func(a, b rankedClient) int { return a.compare(b.rank) })
	if len(t.list) > t.size {
		t.list, t.last = t.list[:t.size], new(t.list[t.size-1].rank)
	}
}

const (
	// A rate is measured over at least rateWindow, and at most rateMemory.
	rateWindow = time.Second
	rateMemory = 30 * time.Second
)

// rateMeter calculates the rates of clients from two readings of their counters, so that a message
// costs nothing for it.
type rateMeter struct {
	mu     sync.Mutex
	latest *reading // nil unless somebody has asked lately
}

// reading does not change once it is complete.
type reading struct {
	at       time.Time
	messages map[string]uint64 // of the connected clients that have had any
	rates    map[string]float64
}

func (m *rateMeter) get() *reading {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.latest != nil && time.Since(m.latest.at) > rateMemory {
		m.latest = nil
	}
	return m.latest
}

// measure returns the messages per second since the previous call. Without one, it takes a second.
func (m *rateMeter) measure(ctx context.Context, sessions *engine.Sessions) map[string]float64 {
	before := m.get()
	if before == nil {
		before = read(sessions, nil)
		if !syncx.Sleep(ctx, rateWindow) {
			return nil
		}
	} else if time.Since(before.at) < rateWindow {
		return before.rates
	}
	now := read(sessions, before)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.latest = now
	return now.rates
}

func read(sessions *engine.Sessions, before *reading) *reading {
	r := &reading{time.Now(), make(map[string]uint64), make(map[string]float64)}
	sessions.Summaries("", func(c *monitor.Client, _ netip.Addr, _ bool) bool {
		n := c.MessagesReceived + c.MessagesSent
		if n == 0 || c.State != monitor.Connected {
			return true
		}
		r.messages[c.ClientID] = n
		if before == nil {
			return true
		}
		// The counters start again with each connection.
		if was := before.messages[c.ClientID]; was <= n && !c.ConnectedAt.After(before.at) {
			n -= was
		}
		if n > 0 {
			r.rates[c.ClientID] = float64(n) / r.at.Sub(before.at).Seconds()
		}
		return true
	})
	return r
}
