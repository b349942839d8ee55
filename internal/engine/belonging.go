package engine

import (
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// A session belongs to the principal that created it (MQTT 5.0, section 5.4.2). A client with the
// same ClientID and another principal is refused; the session and its connection stay as they
// are. A re-authentication as another principal ends the connection. The principal's name is
// stored with the session. In a cluster, it is replicated when a node claims a client.

// becomesPrincipal sets the authenticated principal of the connection, which is also the owner of
// a new session. The caller holds no lock, because tenantOf is code of the embedder.
func (c *conn) becomesPrincipal(p *Principal) {
	c.principal, c.creator = p, fsm.Creator{Queue: queueLimitsOf(p)}
	if c.b.cfg.TenantOf != nil {
		c.creator.Tenant = c.b.cfg.TenantOf(p.Name)
	}
	if !c.b.cfg.AnyPrincipal {
		c.creator.Known, c.creator.Name = true, p.Name
	}
}

// errNotYours refuses a client with the ClientID of another principal.
var errNotYours = &Error{
	ReasonCode: packets.NotAuthorized,
	Reason:     "the Client Identifier belongs to another user",
}

func queueLimitsOf(p *Principal) (q fsm.QueueLimits) {
	if l := p.Limits; l != nil {
		q.Messages, q.Bytes = uint64(max(0, l.QueuedMessages)), uint64(max(0, l.QueuedBytes))
	}
	return q
}

// belongTo sets the owner of a session that was restored, adopted or moved here. The queue has
// the limits of that principal until the client connects. The caller is the only one that knows
// the session.
func (s *session) belongTo(c fsm.Creator) {
	s.creator = c
	if c.Queue == (fsm.QueueLimits{}) {
		return
	}
	own := s.limits.Limits
	replace(&own.QueuedMessages, int(c.Queue.Messages))
	replace(&own.QueuedBytes, int(c.Queue.Bytes))
	s.limits = inForce(own)
	s.core.SetLimits(&s.limits.core)
}

func (s *session) createdBy() fsm.Creator {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.creator
}
