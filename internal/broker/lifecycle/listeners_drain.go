package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

var errUndrained = &errs.Error{
	ReasonCode: packets.AdministrativeAction, Reason: "the drain was undone before it was complete",
}

// Drain refuses new connections, closes the listeners and calls closeConns, whose context Undrain
// ends. With undoable, a listener that cannot be opened again stays open.
func (s *Listeners) Drain(ctx context.Context, undoable bool,
	closeConns func(context.Context) error,
) error {
	release, err := s.awaitSwitch(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	s.mu.Lock()
	s.drains[&cancel] = struct{}{}
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.drains, &cancel)
	}()
	s.stopAccepting(undoable)
	release()
	err = closeConns(ctx)
	switch {
	case errors.Is(context.Cause(ctx), errUndrained):
		return errUndrained
	case err != nil:
		return err
	}
	return s.cfg.Stage.Running() // or Shutdown has taken over
}

// awaitSwitch waits until no other Drain or Undrain closes or opens listeners.
func (s *Listeners) awaitSwitch(ctx context.Context) (release func(), _ error) {
	if err := s.cfg.Stage.AwaitRunning(ctx); err != nil {
		return nil, err
	}
	s.switching <- struct{}{}
	return func() { <-s.switching }, nil
}

// stopAccepting refuses new connections, and closes the listeners. Then a load balancer that only
// checks the port sends no clients either.
func (s *Listeners) stopAccepting(undoable bool) {
	s.mu.Lock()
	s.closing = true
	listeners := s.list
	s.mu.Unlock()
	for _, l := range listeners {
		if l.Reopen != nil || !undoable {
			_ = l.close() // nothing is lost with a listener
		}
	}
}

// Undrain ends the drains that are under way, and accepts connections again. If a listener cannot
// be opened, the broker stays drained.
func (s *Listeners) Undrain(ctx context.Context) error {
	release, err := s.awaitSwitch(ctx)
	if err != nil {
		return err
	}
	defer release()
	s.mu.Lock()
	drained, listeners := s.closing, s.list
	for cancel := range s.drains {
		(*cancel)(errUndrained)
	}
	s.mu.Unlock()
	if !drained {
		return nil
	}
	for _, l := range listeners {
		if err := s.reopen(ctx, l); err != nil {
			s.stopAccepting(true)
			return &errs.Error{ReasonCode: packets.ServerUnavailable, Reason: fmt.Sprintf(
				"the node stays drained, because the listener %s cannot be opened: %v",
				l.name, err)}
		}
	}
	s.cfg.Log.Info("no longer drained")
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closing = s.cfg.Stage.Running() != nil
	return s.cfg.Stage.Running()
}

// reopen replaces a listener that is closed.
func (s *Listeners) reopen(ctx context.Context, old *listener) (err error) {
	switch {
	case !old.closed.Load():
		return nil
	case old.Reopen == nil:
		return errors.New("it belongs to the application, and Drain has closed it; DrainNode would not")
	}
	l := &listener{Managed: old.Managed, name: old.name, foreign: old.foreign}
	l.Listener, err = old.Reopen(ctx)
	if err != nil {
		return err
	}
	s.reportHandshakes(l)
	s.mu.Lock()
	i := slices.Index(s.list, old)
	wanted := i >= 0 && s.cfg.Stage.Running() == nil
	if wanted {
		s.list = slices.Clone(s.list)
		s.list[i] = l
		s.acceptFrom(l)
	}
	s.mu.Unlock()
	if !wanted {
		return l.close()
	}
	return nil
}

// Close stops accepting connections forever. The caller has started the broker's
// Shutdown.
func (s *Listeners) Close() {
	s.stopAccepting(false)
	for _, l := range s.cfg.Foreign { // some were never used if Start has failed
		_ = l.Close()
	}
}

// Admit calls register if the broker runs. A drained broker admits only the connections of the
// application's subscriptions and bridges. No drain or shutdown starts meanwhile, so each finds all
// that was registered.
func (s *Listeners) Admit(isApplication bool, register func()) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing && !isApplication {
		return errs.ErrClosed
	}
	err := s.cfg.Stage.Running()
	if err == nil {
		register()
	}
	return err
}

// Accepting returns the error that Admit would return for a client.
func (s *Listeners) Accepting() error { return s.Admit(false, func() {}) }

// Progress reports whether Accept has been called, and whether the broker is drained or shuts down.
func (s *Listeners) Progress() (hasAccepted, closing bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.accepting, s.closing
}
