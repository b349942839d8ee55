package engine

import (
	"context"
	"errors"
	"io"
	"net"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// Subscriptions of the application with a Name have sessions that are stored, replicated, moved,
// failed over and limited like those of clients. Only the connection differs: it is inside the
// process, is not authenticated, and passes messages without encoding them. ClientIDs and topics
// that start with ReservedPrefix are reserved for the broker. Clients can neither connect with such
// a ClientID, nor publish or subscribe to such a topic.

// ReservedPrefix starts the ClientIDs and topics that are reserved for the broker. Clients can
// neither connect with such a ClientID, nor publish or subscribe to such a topic.
const ReservedPrefix = naming.SystemPrefix

var errReservedClientID = &errs.Error{
	ReasonCode: packets.ClientIdentifierNotValid,
	Reason:     "Client Identifiers that start with " + ReservedPrefix + " belong to the server",
}

// ServeLocal starts a connection of the application and returns both of its ends. The client is not
// authenticated.
func (b *Broker) ServeLocal(local LocalClient) (client net.Conn, c *Conn) {
	client, server := wire.Pipe(InProcess)
	c = NewConn(b, server, InProcess)
	c.local = local
	b.serveConn(c, false)
	return localEnd{client}, c
}

// localEnd is the application's end of a connection of ServeLocal.
type localEnd struct{ net.Conn }

// Write returns ErrClosed if the broker has closed its end, as it does at once during Shutdown.
func (e localEnd) Write(p []byte) (int, error) {
	n, err := e.Conn.Write(p)
	if errors.Is(err, io.ErrClosedPipe) {
		err = errs.ErrClosed
	}
	return n, err
}

// connectLocal handles a CONNECT of the application.
func (c *Conn) connectLocal(ctx context.Context, p *packets.Connect) error {
	c.setPrincipal(&access.Principal{Name: p.ClientID, Limits: c.local.Limits()})
	if c.principal.Limits != nil {
		c.applyLimits(c.principal.Limits)
	}
	c.b.conns.identify(c)
	settings := &ConnectSettings{
		SessionExpiryInterval: p.Properties.SessionExpiryInterval.Or(NeverExpires),
	}
	if cl := c.b.cluster; cl != nil {
		if err := cl.AwaitServing(ctx); err != nil {
			return errs.WithCode(err, packets.ServerUnavailable)
		}
	}
	return c.b.attach(ctx, c, p, settings, false, c.creator())
}

// LocalClient is a client inside the application. It gets its messages without their being encoded,
// and all other packets over a connection in memory.
type LocalClient interface {
	core.Taker
	// LastClaim returns the epoch that the latest claim of the ClientID must have for this client's
	// claim to succeed; see fsm.Claim.Follows.
	LastClaim() uint64
	// Limits returns the client's own limits, or nil.
	Limits() *limits.Client
	// IsWantedElsewhere asks whether a node that is not drained is waiting for the session.
	IsWantedElsewhere(ctx context.Context) bool
}

// NewReader returns a reader for the client's end of a connection of ServeLocal.
func (b *Broker) NewReader(client net.Conn) *wire.Reader {
	return wire.NewReader(client, &b.pool, maxConnect)
}

// Acknowledge completes the delivery of a message to a LocalClient, and sends it further ones. It
// has no effect if the session has another connection by now, or none.
func (c *Conn) Acknowledge(qos packets.QoS, id uint16, code packets.ReasonCode) {
	s := c.s
	s.lock()
	defer s.unlock()
	if s.conn != c || !s.phase.Lives() {
		return
	}
	switch qos {
	case 1:
		s.queue.PubAck(id, code)
	case 2: // PUBREC and PUBCOMP are sent together
		released := outbox.Buffer{Pool: &c.b.pool}
		s.queue.PubRec(&released, id, code)
		released.Reset()
		s.queue.PubComp(id)
	}
	s.mark(dueSend)
}

// SendMore tells the session that a LocalClient has space for a message again.
func (c *Conn) SendMore() { c.Acknowledge(0, 0, packets.Success) }

// Filters returns the sorted filters of the session's subscriptions. It is valid after the CONNACK.
func (c *Conn) Filters() []string {
	c.s.lock()
	defer c.s.unlock()
	filters := make([]string, 0, c.s.subs.Len())
	for sub := range c.s.subs.All() {
		filters = append(filters, sub.filter)
	}
	return filters
}

// Abort closes the connection without a DISCONNECT.
func (c *Conn) Abort() { c.kick(closeReason{code: packets.AdministrativeAction, silent: true}) }

// IsConnected reports whether a client is connected to this node.
func (b *Broker) IsConnected(clientID string) bool {
	s := b.sessions.liveSession(clientID)
	return s != nil && s.currentConn() != nil
}

// HasSubscribers reports whether a subscription on this node matches a TopicName.
func (b *Broker) HasSubscribers(topic string) bool {
	return len(b.index.AppendMatches(nil, topic)) > 0
}
