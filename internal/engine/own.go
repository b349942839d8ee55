package engine

import (
	"context"
	"net"
	"strings"
	"sync"

	"github.com/shoalmq/shoal/internal/pipe"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Subscriptions of the program with a Name have sessions that are stored, replicated, moved,
// adopted and limited like those of clients. Only the connection differs: it is inside the
// process, is not authenticated, and passes messages without encoding them. ClientIDs and topics
// that begin with ReservedPrefix are reserved for the broker. Clients can neither connect with such a
// ClientID, nor publish or subscribe to such a topic.

const ReservedPrefix = "$shoal/"

// isOwn reports whether a ClientID or a topic is reserved for the broker.
func isOwn(name string) bool {
	return len(name) > 0 && name[0] == '$' && strings.HasPrefix(name, ReservedPrefix)
}

var errReservedClientID = &Error{
	ReasonCode: packets.ClientIdentifierNotValid,
	Reason:     "Client Identifiers that begin with " + ReservedPrefix + " belong to the server",
}

var errReservedTopic = &Error{
	ReasonCode: packets.NotAuthorized,
	Reason:     "topics that begin with " + ReservedPrefix + " belong to the server",
}

// ownClients has the ClientIDs of the open subscriptions of this node that have a Name.
type ownClients struct {
	mu   sync.Mutex
	byID map[string]struct{}
}

// take reserves a ClientID. It returns false if it is in use on this node.
func (o *ownClients) take(id string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, used := o.byID[id]; used {
		return false
	}
	if o.byID == nil {
		o.byID = make(map[string]struct{})
	}
	o.byID[id] = struct{}{}
	return true
}

func (o *ownClients) release(id string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.byID, id)
}

func (o *ownClients) has(id string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	_, used := o.byID[id]
	return used
}

// serveOwn starts a connection of the program and returns both of its ends.
func (b *Broker) serveOwn(own *NamedSubscription) (client net.Conn, c *conn) {
	client, server := pipe.New(InProcess)
	c = newConn(b, server, InProcess)
	c.own = own
	b.serveConn(c, false)
	return client, c
}

// taker returns the receiver of the messages if the connection belongs to the program, and
// otherwise nil. The caller holds s.mu.
func (c *conn) taker(s *session) core.Taker {
	if c.own == nil {
		return nil
	}
	c.own.s = s
	return c.own
}

// connectOwn handles a CONNECT of the program.
func (c *conn) connectOwn(ctx context.Context, p *packets.Connect) error {
	c.becomesPrincipal(&Principal{Name: p.ClientID})
	c.who.Store(&identity{c.clientID, c.principal})
	e := &Terms{SessionExpiryInterval: p.Properties.SessionExpiryInterval.Or(neverExpires)}
	if cl := c.b.cluster; cl != nil {
		if err := cl.awaitServing(ctx); err != nil {
			return refusal(err, packets.ServerUnavailable)
		}
	}
	return c.b.admit(ctx, c, p, e, false)
}
