package engine

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// This file sends clients to other nodes while the broker goes on running.

// DefaultDrainRate is how many connections per second Drain closes by default.
const DefaultDrainRate = 1000

// Drain closes the listeners, and then rate connections per second; 0 means the default. With
// undoable, a listener that cannot be opened again stays open, and its new connections are closed.
//
// A connection of the application is closed only if another node is waiting for its session.
func (b *Broker) Drain(ctx context.Context, rate int, undoable bool) error {
	return b.listeners.Drain(ctx, undoable, func(ctx context.Context) error {
		var clients []*Conn
		var handovers sync.WaitGroup
		for _, c := range b.conns.all() {
			if c.local == nil {
				clients = append(clients, c)
			} else if b.cluster != nil {
				handovers.Go(func() { c.handOver(ctx) })
			}
		}
		err := b.closeConns(ctx, clients, rate, b.Stopping())
		handovers.Wait()
		return err
	})
}

// handOver closes a connection of the application if another node is waiting for its session.
func (c *Conn) handOver(ctx context.Context) {
	if c.local.IsWantedElsewhere(ctx) {
		c.kick(closeReason{
			code: packets.SessionTakenOver, reason: "this node is drained, and another one takes over",
		})
		c.awaitStopped(ctx, CloseTimeout)
	}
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
