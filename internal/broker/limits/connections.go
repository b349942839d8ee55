package limits

import (
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/packets"
)

// ConnectionLimits is the internal form of shoal.ConnectionLimits, which has the
// documentation.
type ConnectionLimits struct {
	Broker    ConnectionLimit
	Listener  ConnectionLimit
	Listeners map[string]ConnectionLimit
	Address   ConnectionLimit
	Principal ConnectionLimit
}

// ConnectionLimit is the internal form of shoal.ConnectionLimit, which has the
// documentation.
type ConnectionLimit struct {
	Open      int
	PerSecond float64
	Burst     int
}

func (l *ConnectionLimit) isZero() bool { return l.Open == 0 && l.PerSecond == 0 }

// ConnectionLimiter counts connections.
type ConnectionLimiter struct {
	cfg ConnectionLimits

	mu         sync.Mutex
	broker     counter
	listeners  map[string]*counter
	addresses  keyedCounters[netip.Prefix]
	principals keyedCounters[string] // they count clients, and not connections
	clients    map[UserClient]int    // the connections of each; several during a takeover
	rejecting  int                   // connections over a limit that wait for their CONNACK
}

// maxRejecting is how many connections over a limit get a CONNACK at the same time. Further ones
// are closed without.
const maxRejecting = 256

// NewConnectionLimiter returns a limiter without connections.
func NewConnectionLimiter(cfg *ConnectionLimits) *ConnectionLimiter {
	l := &ConnectionLimiter{
		cfg: *cfg, listeners: make(map[string]*counter), clients: make(map[UserClient]int),
	}
	l.broker.limit = &l.cfg.Broker
	l.addresses.limit = &l.cfg.Address
	l.principals.limit = &l.cfg.Principal
	return l
}

// Set replaces the limits. Open connections stay counted; the measurement of rates starts
// again.
func (l *ConnectionLimiter) Set(cfg *ConnectionLimits) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cfg = *cfg // the limits of all counters point into l.cfg, except for those of listeners
	l.broker.rated = false
	for name, c := range l.listeners {
		c.limit = l.ofListener(name)
		c.rated = false
	}
	l.addresses.unrate()
	l.principals.unrate()
}

// ConnectionTicket is how a connection was counted.
type ConnectionTicket struct {
	listener *counter
	extras   *ticketExtras // nil unless the connection is refused, or there are such limits
}

type ticketExtras struct {
	refused *errs.Error // the limit that the connection exceeds; its CONNECT gets this error
	address netip.Prefix
	client  UserClient // its User is the name of the Principal
}

func (x *ConnectionTicket) ensureExtras() *ticketExtras {
	if x.extras == nil {
		x.extras = new(ticketExtras)
	}
	return x.extras
}

func (x *ConnectionTicket) readExtras() (r ticketExtras) {
	if x.extras != nil {
		r = *x.extras
	}
	return r
}

// Refused returns the error for a connection that exceeds a limit, and otherwise nil.
func (x *ConnectionTicket) Refused() *errs.Error { return x.readExtras().refused }

// counter counts the connections of one kind.
type counter struct {
	limit  *ConnectionLimit
	open   int
	bucket bucket
	rated  bool
}

// exceeded returns the reason code if one more connection would exceed the limit, and otherwise
// Success. open is the present number.
func (c *counter) exceeded(open int, full packets.ReasonCode, now time.Time) packets.ReasonCode {
	if c.limit.Open > 0 && open >= c.limit.Open {
		return full
	}
	if c.limit.PerSecond == 0 {
		return packets.Success
	}
	if !c.rated {
		c.rated = true
		c.bucket = newBucket(c.limit.PerSecond, c.limit.Burst, now)
	}
	if !c.bucket.has(1, now) {
		return packets.ConnectionRateExceeded
	}
	return packets.Success
}

func (c *counter) add() {
	c.open++
	if c.rated {
		c.bucket.tokens--
	}
}

// idle reports whether the counter can be deleted without losing information.
func (c *counter) idle(now time.Time) bool {
	return c.open == 0 && (!c.rated || c.bucket.full(now))
}

// keyedCounters has a counter for each address or principal. Idle ones are deleted.
type keyedCounters[K comparable] struct {
	limit *ConnectionLimit
	m     map[K]*counter
	sweep int // the size at which idle counters are deleted
}

const (
	firstSweepAt = 1024
	// maxCounters is the number of counters above which those without a connection are deleted,
	// and with them the rate of recent connections.
	maxCounters = 100_000
)

func (cs *keyedCounters[K]) get(key K, now time.Time) *counter {
	if c := cs.m[key]; c != nil {
		return c
	}
	if cs.m == nil {
		cs.m = make(map[K]*counter)
		cs.sweep = firstSweepAt
	}
	if len(cs.m) >= cs.sweep {
		crowded := len(cs.m) >= maxCounters
		for k, c := range cs.m {
			if c.idle(now) || (crowded && c.open == 0) {
				delete(cs.m, k)
			}
		}
		room := firstSweepAt
		if crowded { // all that are left have a connection, and the next sweep visits them again
			room = max(room, len(cs.m)/4)
		}
		cs.sweep = max(min(2*len(cs.m), maxCounters), len(cs.m)+room)
	}
	c := &counter{limit: cs.limit}
	cs.m[key] = c
	return c
}

// unrate deletes the measurement of rates.
func (cs *keyedCounters[K]) unrate() {
	for key, c := range cs.m {
		c.rated = false
		if c.open == 0 {
			delete(cs.m, key)
		}
	}
}

// done counts the end of a connection.
func (cs *keyedCounters[K]) done(key K) {
	c := cs.m[key]
	if c == nil {
		return
	}
	c.open--
	if c.open == 0 && !c.rated {
		delete(cs.m, key)
	}
}

// listener returns the counter of a listener. The caller holds l.mu.
func (l *ConnectionLimiter) listener(name string) *counter {
	c := l.listeners[name]
	if c == nil {
		c = &counter{limit: l.ofListener(name)}
		l.listeners[name] = c
	}
	return c
}

// ofListener returns the limit of a listener. The caller holds l.mu.
func (l *ConnectionLimiter) ofListener(name string) *ConnectionLimit {
	if own, ok := l.cfg.Listeners[name]; ok {
		return &own
	}
	return &l.cfg.Listener
}

// Admit counts a new connection of a listener, and records that in c. It returns false if the
// connection must be closed at once, without a CONNACK.
func (l *ConnectionLimiter) Admit(c *ConnectionTicket, name string, remote net.Addr,
	now time.Time,
) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	listener := l.listener(name)
	c.listener = listener
	var address *counter
	if ip := ipnet.Of(remote); ip.IsValid() && !l.cfg.Address.isZero() {
		bits := ip.BitLen()
		if ip.Is6() {
			bits = 64
		}
		c.ensureExtras().address, _ = ip.Prefix(bits) // cannot fail: there are as many bits
		address = l.addresses.get(c.extras.address, now)
	}
	refuse := func(code packets.ReasonCode, who string) bool {
		refused := &errs.Error{ReasonCode: code, Reason: refusalText(code, who)}
		c.extras = &ticketExtras{refused: refused}
		if l.rejecting >= maxRejecting {
			return false
		}
		l.rejecting++
		return true
	}
	if code := l.broker.exceeded(l.broker.open, packets.ServerBusy, now); code.IsError() {
		return refuse(code, "this server")
	}
	if code := listener.exceeded(listener.open, packets.ServerBusy, now); code.IsError() {
		return refuse(code, "this listener")
	}
	if address != nil {
		if code := address.exceeded(address.open, packets.QuotaExceeded, now); code.IsError() {
			return refuse(code, "your address")
		}
		address.add()
	}
	l.broker.add()
	listener.add()
	return true
}

func refusalText(code packets.ReasonCode, who string) string {
	if code == packets.ConnectionRateExceeded {
		return "new connections come too fast for " + who +
			"; connect again later, and wait longer each time"
	}
	return "there are as many connections as are allowed for " + who +
		"; close some, or connect again later"
}

// Leave undoes what Admit and Identify have counted for a connection.
func (l *ConnectionLimiter) Leave(c *ConnectionTicket) {
	l.mu.Lock()
	defer l.mu.Unlock()
	extras := c.readExtras()
	if extras.refused != nil {
		l.rejecting--
		return
	}
	l.broker.open--
	c.listener.open--
	if extras.address.IsValid() {
		l.addresses.done(extras.address)
	}
	l.forget(extras.client)
}

// forget counts the end of a client's connection. The caller holds l.mu.
func (l *ConnectionLimiter) forget(c UserClient) {
	if c.User == "" {
		return
	}
	l.clients[c]--
	if l.clients[c] == 0 {
		delete(l.clients, c)
		l.principals.done(c.User)
	}
}

// Identify counts the connection for the Principal whose name is client.User. After a
// re-authentication it counts for that one instead of the earlier one. A client that is connected
// already needs no further place, because it replaces its connection.
func (l *ConnectionLimiter) Identify(c *ConnectionTicket, client UserClient, now time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := c.readExtras().client
	if l.cfg.Principal.isZero() || client.User == before.User {
		return nil
	}
	if client.User != "" {
		p := l.principals.get(client.User, now)
		returns := l.clients[client] > 0
		open := p.open
		if returns {
			open = 0 // only the rate applies
		}
		if code := p.exceeded(open, packets.QuotaExceeded, now); code.IsError() {
			return &errs.Error{ReasonCode: code, Reason: refusalText(code, "your user")}
		}
		p.add()
		if returns {
			p.open--
		}
		l.clients[client]++
	}
	l.forget(before)
	c.ensureExtras().client = client
	return nil
}

// CheckRoom returns an error if the broker has as many connections as are allowed.
func (l *ConnectionLimiter) CheckRoom() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if most := l.cfg.Broker.Open; most > 0 && l.broker.open >= most {
		return &errs.Error{
			ReasonCode: packets.ServerBusy, Reason: refusalText(packets.ServerBusy, "this server"),
		}
	}
	return nil
}
