package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// This file sends clients to other nodes while the broker goes on running.

// DefaultDrainRate is how many connections per second Drain closes by default.
const DefaultDrainRate = 1000

var errUndrained = &errs.Error{
	ReasonCode: packets.AdministrativeAction, Reason: "the drain was undone before it was complete",
}

// Drain closes the listeners, and then rate connections per second; 0 means the default. With
// undoable, a listener that cannot be opened again stays open, and its new connections are closed.
func (b *Broker) Drain(ctx context.Context, rate int, undoable bool) error {
	release, err := b.switchListeners(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	b.mu.Lock()
	b.drains[&cancel] = struct{}{}
	b.mu.Unlock()
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.drains, &cancel)
	}()
	b.stopAccepting(undoable)
	release()
	err = b.closeAllConns(ctx, rate, b.shuttingDown)
	switch {
	case errors.Is(context.Cause(ctx), errUndrained):
		return errUndrained
	case err != nil:
		return err
	}
	return b.Running() // or Shutdown has taken over
}

// switchListeners waits until no other Drain or Undrain closes or opens listeners.
func (b *Broker) switchListeners(ctx context.Context) (release func(), _ error) {
	if err := b.AwaitRunning(ctx); err != nil {
		return nil, err
	}
	b.switching <- struct{}{}
	return func() { <-b.switching }, nil
}

// stopAccepting refuses new connections, and closes the listeners. Then a load balancer that only
// checks the port sends no clients either.
func (b *Broker) stopAccepting(undoable bool) {
	b.mu.Lock()
	b.closing = true
	listeners := b.listeners
	b.mu.Unlock()
	for _, l := range listeners {
		if l.Reopen != nil || !undoable {
			_ = l.close() // nothing is lost with a listener
		}
	}
}

// Undrain ends the drains that are under way, and accepts connections again. If a listener cannot
// be opened, the broker stays drained.
func (b *Broker) Undrain(ctx context.Context) error {
	release, err := b.switchListeners(ctx)
	if err != nil {
		return err
	}
	defer release()
	b.mu.Lock()
	drained, listeners := b.closing, b.listeners
	for cancel := range b.drains {
		(*cancel)(errUndrained)
	}
	b.mu.Unlock()
	if !drained {
		return nil
	}
	for _, l := range listeners {
		if err := b.reopen(ctx, l); err != nil {
			b.stopAccepting(true)
			return &errs.Error{ReasonCode: packets.ServerUnavailable, Reason: fmt.Sprintf(
				"the node stays drained, because the listener %s cannot be opened: %v", l.name, err)}
		}
	}
	b.log.Info("no longer drained")
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closing = b.state != stateRunning
	return b.state.check()
}

// reopen replaces a listener that is closed.
func (b *Broker) reopen(ctx context.Context, old *listener) (err error) {
	switch {
	case !old.closed.Load():
		return nil
	case old.Reopen == nil:
		return errors.New("it belongs to the program, and Drain has closed it; DrainNode would not")
	}
	l := &listener{Managed: old.Managed, name: old.name, foreign: old.foreign}
	l.Listener, err = old.Reopen(ctx)
	if err != nil {
		return err
	}
	b.reportHandshakes(l)
	b.mu.Lock()
	i := slices.Index(b.listeners, old)
	wanted := i >= 0 && b.state == stateRunning
	if wanted {
		b.listeners = slices.Clone(b.listeners) // other goroutines may read the old slice
		b.listeners[i] = l
		b.acceptFrom(l)
	}
	b.mu.Unlock()
	if !wanted {
		return l.close()
	}
	return nil
}

// Redirectable reports whether the client could as well be connected to another node, and has been
// connected here since before a time. lasting says that its session outlives the connection.
func (s *Session) Redirectable(before time.Time) (ok, lasting bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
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
	s.mu.Lock()
	defer s.mu.Unlock()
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
			b.Guard(func() { found = of(listener, node) })
		} else {
			found = b.cluster.ReferenceByPort(listener, b.listenerAddresses(), node)
		}
		if found != "" {
			break
		}
	}
	return found
}

// listenerAddresses returns the addresses of the listeners by their names, also of closed ones.
func (b *Broker) listenerAddresses() map[string]string {
	b.mu.Lock()
	listeners := b.listeners
	b.mu.Unlock()
	addresses := make(map[string]string, len(listeners))
	for _, l := range listeners {
		addresses[l.name] = l.Addr().String()
	}
	return addresses
}
