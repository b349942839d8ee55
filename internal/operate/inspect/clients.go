package inspect

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/monitor"
)

// sessionQuery is a ClientQuery as the nodes get it.
type sessionQuery struct {
	ClientQuery
	// OnlyClients leaves out the system sessions.
	OnlyClients bool `json:",omitempty"`
}

// Clients returns a page of the sessions of clients. Their keys are the ClientIDs.
func (in *Inspector) Clients(ctx context.Context, q ClientQuery, p Paging,
) (Page[monitor.Client], error) {
	err := cmp.Or(checkText("Prefix", q.Prefix), checkText("Search", q.Search),
		checkText("User", q.User))
	switch {
	case q.State != "" && q.State != monitor.Connected && q.State != monitor.Disconnected:
		err = invalid("the state is %q; use %q or %q", q.State, monitor.Connected, monitor.Disconnected)
	case q.MinQueued < 0:
		err = invalid("the minimum number of queued messages is %d; it must not be negative",
			q.MinQueued)
	case q.Sort != "" && sortValues[q.Sort] == nil:
		err = invalid("the order is %.100q; use queued, dropped or rate", q.Sort)
	case err == nil:
		q.Address, err = normalNetwork(q.Address)
	}
	if err != nil {
		return Page[monitor.Client]{}, err
	}
	clients := sessionQuery{ClientQuery: q, OnlyClients: true}
	if q.Sort != "" {
		return in.rankedClients(ctx, clients, p)
	}
	page, err := in.clients.page(ctx, clients, q.Node, p)
	if err != nil || len(page.Items) == 0 {
		return page, err
	}
	ids := make([]string, len(page.Items))
	for i := range page.Items {
		ids[i] = page.Items[i].ClientID
	}
	histories := in.historiesOf(ctx, page.Unanswered, ids...)
	for i, id := range ids {
		page.Items[i].Dropped += monitor.TotalDrops(histories[id].Drops)
	}
	return page, nil
}

// normalNetwork returns a network in the form in which the addresses of clients are compared.
func normalNetwork(p netip.Prefix) (netip.Prefix, error) {
	if p != (netip.Prefix{}) && !p.IsValid() {
		return p, invalid("the address is not a valid network; use one such as 192.0.2.0/24")
	}
	return ipnet.Normal(p), nil
}

func (in *Inspector) serveClients(q *sessionQuery, after string, p *part[monitor.Client]) {
	wanted, first := newSearch(q.Search), max(after, q.Prefix)
	in.b.Sessions().Summaries(first, func(c *monitor.Client, ip netip.Addr, ok bool) bool {
		id := c.ClientID
		if !strings.HasPrefix(id, q.Prefix) {
			return false
		}
		if ok && id != after && q.selects(c, ip, wanted) {
			return p.add(id, c, len(id)+len(c.User))
		}
		return p.skip(id)
	})
}

// selects reports whether a client matches all of q but its Prefix. wanted is its Search.
func (q *sessionQuery) selects(c *monitor.Client, ip netip.Addr, wanted search) bool {
	return (q.User == "" || c.User == q.User) && (q.State == "" || c.State == q.State) &&
		c.Queued+c.InFlight >= q.MinQueued && (!q.OnlyClients || !c.Program) &&
		(!q.Address.IsValid() || ipnet.Contains(q.Address, ip)) &&
		wanted.in(c.ClientID, c.User, c.Address)
}

// mergeClients chooses between the two copies of a session that is moving.
func mergeClients(into, other *monitor.Client) {
	if other.State == monitor.Connected ||
		into.State != monitor.Connected && other.Queued > into.Queued {
		*into = *other
	}
}

type clientRequest struct {
	ClientID string
	Payloads bool
}

// Client describes one session. With ended, that may be one that has ended.
func (in *Inspector) Client(ctx context.Context, clientID string, payloads, ended bool,
) (monitor.ClientDetail, error) {
	d, err := askOwner(ctx, in, clientID, readTimeout, in.client, clientRequest{clientID, payloads})
	if err != nil && !errors.Is(err, errs.ErrNoSession) {
		return d, err
	}
	switch h := in.historyOf(ctx, clientID); {
	case err == nil:
		addDrops(&d, &h)
	case h.End != nil && ended:
		return endedClient(&h), nil
	case h.End != nil:
		err = noSessionError(clientID, h.End)
	}
	return d, err
}

func (in *Inspector) serveClient(ctx context.Context, r clientRequest,
) (monitor.ClientDetail, error) {
	s, err := in.b.OwnedSession(ctx, r.ClientID)
	if err != nil {
		return monitor.ClientDetail{}, err
	}
	d := s.Snapshot(r.Payloads).ClientDetail
	p := newPart[monitor.ClientSubscription](MaxLimit)
	addSubscriptions(&p, s, "", anySubscription)
	d.Subscribed = p.Items
	return d, nil
}

// QueuedMessages returns a page of the messages of a session. Their keys are their numbers.
func (in *Inspector) QueuedMessages(ctx context.Context, q QueueQuery, p Paging,
) (page Page[monitor.QueuedMessage], _ error) {
	c, limit, err := parsePaging("queue", p)
	if err != nil {
		return page, err
	}
	in.pacer.observe(in.b.Counters().Packets())
	in.pacer.wait(ctx)
	own, err := askOwner(ctx, in, q.ClientID, readTimeout, in.queue,
		partRequest[QueueQuery]{Query: q, After: c.After, Limit: limit})
	if err != nil {
		return page, err
	}
	in.pacer.charge(own.Work + len(own.Items)*remoteItemWork)
	return own.page(c), nil
}

func (in *Inspector) serveQueue(ctx context.Context, r partRequest[QueueQuery],
) (part[monitor.QueuedMessage], error) {
	p := newPart[monitor.QueuedMessage](r.Limit)
	after, err := strconv.ParseUint(cmp.Or(r.After, "0"), 10, 64)
	if err != nil {
		return p, invalid("the cursor is damaged; start without one")
	}
	s, err := in.b.OwnedSession(ctx, r.Query.ClientID)
	if err != nil {
		return p, err
	}
	payloads := r.Query.Payloads
	err = s.MessagesAfter(ctx, after, payloads, func(seq uint64, m monitor.QueuedMessage) bool {
		return p.add(strconv.FormatUint(seq, 10), &m, messageSize(&m.MessageInfo)+len(m.Group))
	})
	return p, err
}

// messageSize returns the size of the texts and the payload in a description.
func messageSize(m *monitor.MessageInfo) int {
	size := len(m.TopicName) + len(m.Publisher) + len(m.User) + len(m.Payload)
	if p := m.Properties; p != nil {
		size += len(p.ContentType.Value) + len(p.ResponseTopic.Value) + len(p.CorrelationData)
		for _, u := range p.UserProperties {
			size += len(u.Key) + len(u.Value)
		}
	}
	return size
}
