package engine

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// This file sends clients to other nodes while the broker goes on running.

// DefaultDrainRate is how many connections per second Drain closes by default.
const DefaultDrainRate = 1000

// Drain closes the listeners, and then rate connections per second; 0 means the default. With
// undoable, a listener that cannot be opened again stays open, and its new connections are closed.
//
// The connections of the application are closed only if another node could take their sessions.
// They come back if none does; see inproc/election.go.
func (b *Broker) Drain(ctx context.Context, rate int, undoable bool) error {
	return b.listeners.Drain(ctx, undoable, func(ctx context.Context) error {
		conns := b.conns.all()
		if !b.hasOtherNodes() {
			conns = slices.DeleteFunc(conns, func(c *Conn) bool { return c.local != nil })
		}
		return b.closeConns(ctx, conns, rate, b.Stopping())
	})
}

func (b *Broker) hasOtherNodes() bool {
	return b.cluster != nil && len(b.cluster.OtherMembers()) > 0
}

// Redirectable reports whether the client could as well be connected to another node, and has been
// connected here since before a time. lasting says that its session outlives the connection.
func (s *Session) Redirectable(before time.Time) (ok, lasting bool) {
	s.lock()
	defer s.unlock()
	return s.redirectable(before), s.expiry > 0
}

// redirectable is called with s.mu held.
func (s *Session) redirectable(before time.Time) bool {
	c := s.conn
	return c != nil && c.local == nil && !c.bridge && c.closing.Load() == nil &&
		*c.listener != InProcess && !strings.HasPrefix(*c.listener, "unix:") &&
		!c.started.After(before)
}

// Redirect closes the connection with Use another server, if the session is Redirectable.
func (s *Session) Redirect(before time.Time, reason, reference string) bool {
	s.lock()
	defer s.unlock()
	ok := s.redirectable(before)
	if ok {
		s.conn.kick(closeReason{
			code: packets.UseAnotherServer, reason: reason, reference: reference,
			ackTimeout: leaveAcksTimeout,
		})
	}
	return ok
}

// referenceFor returns the Server Reference for a client of a listener that is sent to the node
// with a reference. If that node has no such listener, it returns that of another node, or "". The
// caller holds no lock, because Config.ServerReferenceOf is user code.
func (b *Broker) referenceFor(listener, reference string) (found string) {
	if reference == "" {
		return ""
	}
	for _, node := range b.cluster.ReferredNodes(reference) {
		if of := b.cfg.ServerReferenceOf; of != nil {
			b.guard.Call(func() { found = of(listener, node) })
		} else {
			found = b.cluster.ReferenceByPort(listener, b.listeners.Addresses(), node)
		}
		if found != "" {
			break
		}
	}
	return found
}
