package limits

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

const (
	countRequest = "tenant-count"
	// countTimeout limits the wait for a node that has failed and is still a member.
	countTimeout = time.Second
	// secondLook is the pause before a tenant that seems full is counted again. A client that moves
	// counts on two nodes for a moment, and one that has just left may still count.
	secondLook = 200 * time.Millisecond
	// maxCounts is how often a tenant is counted for one CONNECT before that is refused.
	maxCounts = 12
)

// TenantConn is the connection of a tenant's client. Its methods do not block.
type TenantConn interface {
	Traffic() TenantTraffic
	Close(why *errs.Error)
}

// TenantAdmission is what a connection holds while it counts for its tenant.
type TenantAdmission struct {
	l        *Tenants
	t        *tenant
	clientID string
	hash     clientIDHash // of clientID
	conn     TenantConn
	// seesMoves says that a count for this client has found others that move; see tenant_moves.go.
	seesMoves bool

	// Limiter.mu guards the following fields.

	// mostSubscriptions is how many the tenant may have on this node; see PrepareSubscribe.
	mostSubscriptions int64
	reserves          bool          // its session counts in tenant.reserved
	returnsUntil      time.Time     // until then, its earlier subscriptions count
	heldUntil         time.Time     // that of the tenant, if the client counts in tenant.newcomers
	metered           TenantTraffic // the part of the connection's traffic that has been taken
}

// Admit returns the TenantAdmission of a client that connects, or the error with which it is
// refused. The TenantAdmission includes one for a new session, if the client has none. Both results
// are nil if Tenants is not enabled.
func (l *Tenants) Admit(ctx context.Context, tenant, clientID string, conn TenantConn,
) (*TenantAdmission, error) {
	if !l.enabled.Load() {
		return nil, nil
	}
	p := &TenantAdmission{
		l: l, clientID: clientID, hash: hashOf(clientID), conn: conn,
		mostSubscriptions: unlimited,
	}
	err := l.admit(ctx, tenant, p)
	if err == nil {
		return p, nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch err {
	case errConnections:
		p.t.refusedConnections++
		p.t.account.touch()
	case errSessions:
		p.t.account.Refuse(Sessions)
	}
	return nil, err
}

var (
	errConnections = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "there are as many connections as your tenant may have",
	}
	errSessions = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "there are as many sessions as your tenant may have",
	}
)

// admit counts the tenant until the client is admitted, or has found it full twice in a row.
func (l *Tenants) admit(ctx context.Context, name string, p *TenantAdmission) *errs.Error {
	when := reserveIfLikely
	wasFull := false
	for n := 1; ; n++ {
		began := time.Now()
		sawMoves := p.seesMoves
		reserved, err := l.tryAdmit(ctx, name, p, when)
		when = reserveNever
		pause := secondLook
		switch {
		case err == errNotReserved:
			when = reserveAlways
			wasFull = false
			continue
		case err == nil, err.ReasonCode != packets.QuotaExceeded, n >= maxCounts:
			return err
		case reserved:
			pause = l.backoff(time.Since(began))
		case wasFull && sawMoves == p.seesMoves:
			return err
		}
		wasFull = !reserved
		if !syncx.Sleep(ctx, pause) {
			return err
		}
	}
}

// tryAdmit counts the tenant once. It reports whether it had reserved a place meanwhile.
func (l *Tenants) tryAdmit(ctx context.Context, name string, p *TenantAdmission, when reservePolicy,
) (reserved bool, err *errs.Error) {
	hasSession := l.engine.HasSession(p.clientID)
	nodes := l.otherNodes()
	owner := l.ownerOf(p.clientID)

	l.mu.Lock()
	now := time.Now()
	t := l.open(name, now)
	t.observe(t.allowed(), now)
	known := peerCounts{hasSession: hasSession, silent: without(nodes, owner)}
	wanted := t.demandOf(p.clientID, &known)
	mustAsk := len(nodes) > 0 && t.isLimited(wanted)
	reserved = mustAsk && (when == reserveAlways ||
		when == reserveIfLikely && t.isLikely(wanted, &known, now))
	if reserved {
		t.reservations.add(p, wanted, 1)
	}
	heldUntil := t.heldUntil
	l.mu.Unlock()

	var others peerCounts
	if mustAsk {
		others = l.askOthers(ctx, name, p.clientID, p.seesMoves)
	}
	others.hasSession = others.hasSession || hasSession
	// A client whose node does not answer gets its place on that node back.
	others.silent = without(others.silent, owner)

	l.mu.Lock()
	defer l.mu.Unlock()
	if reserved {
		t.reservations.add(p, wanted, -1)
	}
	now = time.Now()
	t = l.open(name, now)
	p.t = t
	if t.policy.Refusal != nil {
		return reserved, t.policy.Refusal
	}
	if mustAsk && !t.heldUntil.Equal(heldUntil) {
		return false, errNotReserved // a node has failed, and the answers may lack the newcomers
	}
	t.observe(t.allowed(), now)
	needed := t.demandOf(p.clientID, &others)
	if others.clients != nil {
		t.countEachOnce(&others, p)
	}
	if err := t.checkRoom(needed, &others, now); err != nil {
		if err == errConnections && (others.hasLeaving || t.hasLeaving(now)) {
			p.seesMoves = true
		}
		return reserved, err
	}
	if !reserved && len(nodes) > 0 && t.isLimited(needed) {
		return false, errNotReserved
	}
	t.enter(p, needed, now)
	return reserved, nil
}

// demand is what a client that connects needs of its tenant.
type demand struct {
	connection, session bool // it has none yet
	returning           bool // it has a session, or had one a short time ago
}

func (t *tenant) demandOf(clientID string, others *peerCounts) demand {
	connected := t.clients[clientID] != nil || others.connected
	hasSession := connected || others.hasSession
	return demand{
		connection: !connected, session: !hasSession,
		returning: hasSession || others.hasEnded || t.hasEnded(clientID),
	}
}

// isLimited reports whether a limit applies to a demand.
func (t *tenant) isLimited(d demand) bool {
	return d.connection && t.limits[connections] > 0 || d.session && t.limits[sessions] > 0
}

// checkRoom returns the error for a demand that does not fit. The caller holds Tenants.mu.
func (t *tenant) checkRoom(d demand, others *peerCounts, now time.Time) *errs.Error {
	local := t.local()
	if d.connection && local[connections] >= t.most(connections, others, d.returning, now) {
		return errConnections
	}
	if d.session && local[sessions] >= t.most(sessions, others, d.returning, now) {
		return errSessions
	}
	return nil
}

// enter gives a client its TenantAdmission. The caller holds Tenants.mu.
func (t *tenant) enter(p *TenantAdmission, d demand, now time.Time) {
	if t.clients == nil {
		t.clients = make(map[string][]*TenantAdmission)
	}
	t.clients[p.clientID] = append(t.clients[p.clientID], p)
	t.account.touch()
	if d.session {
		p.reserves = true
		t.reserved++
	}
	if d.returning {
		p.returnsUntil = now.Add(tenantGrace)
	} else if now.Before(t.heldUntil) {
		p.heldUntil = t.heldUntil
		t.newcomers++
	}
}

// SessionCounted is called when the account has the session of the client. present says that the
// session is an earlier one, which still has its subscriptions. p may be nil.
func (p *TenantAdmission) SessionCounted(present bool) {
	if p == nil {
		return
	}
	p.l.mu.Lock()
	defer p.l.mu.Unlock()
	p.endReservation()
	if present {
		p.returnsUntil = time.Time{}
	}
}

// endReservation needs Tenants.mu.
func (p *TenantAdmission) endReservation() {
	if p.reserves {
		p.reserves = false
		p.t.reserved--
		p.t.account.touch()
	}
}

// Leave gives the TenantAdmission back when the connection has ended. p may be nil.
func (p *TenantAdmission) Leave() {
	if p == nil {
		return
	}
	p.l.mu.Lock()
	defer p.l.mu.Unlock()
	t := p.t
	p.endReservation()
	p.meter()
	t.account.touch()
	if !p.heldUntil.IsZero() && p.heldUntil.Equal(t.heldUntil) {
		t.newcomers--
	}
	rest := slices.DeleteFunc(t.clients[p.clientID],
		func(other *TenantAdmission) bool { return other == p })
	if len(rest) == 0 {
		delete(t.clients, p.clientID)
		delete(t.leaving, p.clientID)
	} else {
		t.clients[p.clientID] = rest
	}
}

// PrepareSubscribe finds out how many subscriptions the tenant may have on this node, before a
// SUBSCRIBE with n filters. p may be nil.
func (p *TenantAdmission) PrepareSubscribe(ctx context.Context, n int) {
	if p == nil {
		return
	}
	if !p.countSubscriptions(ctx, n) && p.l.cluster != nil && syncx.Sleep(ctx, secondLook) {
		p.countSubscriptions(ctx, n)
	}
}

// countSubscriptions sets mostSubscriptions, and reports whether there is space for n more.
func (p *TenantAdmission) countSubscriptions(ctx context.Context, n int) bool {
	l, t := p.l, p.t
	l.mu.Lock()
	limited := t.allowed()[subscriptions] > 0
	l.mu.Unlock()
	var others peerCounts
	if limited {
		others = l.askOthers(ctx, t.name, "", false)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	t.observe(t.allowed(), now)
	returning := now.Before(p.returnsUntil)
	if returning {
		others.silent = nil // its former subscriptions may be on such a node
	}
	most := t.most(subscriptions, &others, returning, now)
	for _, place := range t.clients[p.clientID] { // a takeover may have begun
		place.mostSubscriptions = most
	}
	return t.local()[subscriptions]+int64(n) <= most
}

// TakeSubscription counts a new subscription of a connected client in the account of its session,
// unless there is no space for it.
func (l *Tenants) TakeSubscription(a *Account, clientID string) bool {
	if a.Tenant() == "" {
		return a.Take(Subscriptions, 1)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.tenants[a.Tenant()]
	if t == nil || t.clients[clientID] == nil {
		return a.Take(Subscriptions, 1)
	}
	return a.takeUpTo(Subscriptions, t.clients[clientID][0].mostSubscriptions)
}

// Pace counts a message, and returns how long the connection must pause to keep the tenant's rates.
func (p *TenantAdmission) Pace(size int, now time.Time) time.Duration {
	if !p.t.rate.isLimited() {
		return 0
	}
	wait := p.t.rate.Take(size, now)
	if wait > 0 || p.l.cluster != nil {
		p.t.account.touch()
	}
	return wait
}

// Unpace undoes Pace for a message that was not accepted.
func (p *TenantAdmission) Unpace(size int, now time.Time) { p.t.rate.Return(size, now) }

// peerCounts is what the other nodes have of a tenant and of one of its clients.
type peerCounts struct {
	counts, kept                    counts
	newcomers                       int64
	connected, hasSession, hasEnded bool
	silent                          []string // the nodes that have not answered

	// For these, see tenant_moves.go.
	hasLeaving bool
	clients    clientSet // nil unless they were asked for
}

func (c *peerCounts) append(b []byte) []byte {
	b = appendCounts(appendCounts(b, c.counts), c.kept)
	b = codec.AppendUint(b, uint64(c.newcomers))
	return codec.AppendBool(codec.AppendBool(codec.AppendBool(b, c.connected), c.hasSession),
		c.hasEnded)
}

// include adds the answer of a node.
func (c *peerCounts) include(answer []byte) error {
	r := codec.NewReader(answer)
	has, kept, newcomers := readCounts(r), readCounts(r), int64(r.Uint())
	connected, hasSession, hasEnded := r.Bool(), r.Bool(), r.Bool()
	if r.Err() != nil {
		return r.Err()
	}
	c.counts.add(has)
	c.kept.raise(kept)
	c.newcomers += newcomers
	c.connected = c.connected || connected
	c.hasSession = c.hasSession || hasSession
	c.hasEnded = c.hasEnded || hasEnded
	if r.More() && r.Bool() {
		c.hasLeaving = true
	}
	if c.clients != nil {
		c.clients.Include(r.Rest())
	}
	return nil
}

// askOthers asks the other nodes for their counts of a tenant. clientID may be empty.
func (l *Tenants) askOthers(ctx context.Context, tenant, clientID string, withClients bool,
) (c peerCounts) {
	if l.cluster == nil {
		return c
	}
	others := l.otherNodes()
	l.mu.Lock()
	l.setPeers(others, time.Now()) // the places on a node that has just failed are held
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, countTimeout)
	defer cancel()
	request := codec.AppendString(codec.AppendString(nil, tenant), clientID)
	name := countRequest
	if withClients {
		name = clientsRequest
		c.clients = make(clientSet)
	}
	for _, a := range l.askAll(ctx, others, name, request) {
		if a.Err != nil || c.include(a.Data) != nil {
			c.silent = append(c.silent, a.Node)
		}
	}
	return c
}

func (l *Tenants) serveCount(_ context.Context, _ string, request []byte) ([]byte, error) {
	return l.answerCount(request, false)
}

func (l *Tenants) serveClients(_ context.Context, _ string, request []byte) ([]byte, error) {
	return l.answerCount(request, true)
}

func (l *Tenants) answerCount(request []byte, withClients bool) ([]byte, error) {
	r := codec.NewReader(request)
	name, clientID := r.String(), r.String()
	if r.Err() != nil {
		return nil, r.Err()
	}
	c := peerCounts{hasSession: clientID != "" && l.engine.HasSession(clientID)}
	others := l.otherNodes()
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.setPeers(others, now) // so that the answer has the newcomers since a node has just failed
	t := l.open(name, now)
	c.counts = t.local()
	c.counts.add(t.reservations.places)
	c.kept = t.kept
	if now.Before(t.heldUntil) {
		c.newcomers = t.newcomers + t.reservations.newcomers
	}
	c.connected = t.clients[clientID] != nil
	c.hasEnded = t.hasEnded(clientID)
	if c.connected {
		t.noteLeaving(clientID, now)
	}
	answer := codec.AppendBool(c.append(nil), t.hasLeaving(now))
	if withClients {
		answer = append(answer, t.listClients()...)
	}
	return answer, nil
}

// TenantAnswer is that of one node.
type TenantAnswer struct {
	Node string
	Data []byte
	Err  error
}

// askAll sends a named request to nodes, to all at once.
func (l *Tenants) askAll(ctx context.Context, nodes []string, name string, request []byte,
) []TenantAnswer {
	answers := make([]TenantAnswer, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() {
			data, err := l.cluster.Ask(ctx, node, name, request)
			answers[i] = TenantAnswer{node, data, err}
		})
	}
	wg.Wait()
	return answers
}

type forClientKey struct{}

// ForClient returns a context with which the application publishes the message of a tenant's
// client. The message loses its RETAIN flag if the tenant has no space to retain it.
func ForClient(ctx context.Context) context.Context {
	return context.WithValue(ctx, forClientKey{}, true)
}

// IsForClient reports whether ctx comes from ForClient.
func IsForClient(ctx context.Context) bool { return ctx.Value(forClientKey{}) != nil }
