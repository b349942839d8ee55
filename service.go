package shoal

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/operate/wiring"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// Service is code that runs with the broker. It starts before the broker serves clients, is started
// again after an error or a panic, and ends with [Broker.Shutdown], which waits for it. Its errors
// appear among the Problems of [Broker.ClusterStatus]. A witness runs no services.
type Service struct {
	// Name is for the status and the log. It consists of letters, digits and the characters - _ .
	// Names that start with "shoal." belong to the packages of this module.
	Name string
	// Once runs the service on one node of the cluster at a time. If that node fails, stops or gets
	// an error from Run, another one takes over. The context of Run ends when its node stops
	// serving, which is before another node takes over. If the node serves again first, it calls
	// Run again.
	// A node that takes over calls Run even if Run has returned nil before.
	//
	// Such a service ends as soon as Shutdown starts. The others go on until the clients have left.
	Once bool
	// HoldClients lets CONNECTs and [Broker.Ready] wait until Run has called report with nil, or
	// has returned nil. Clients that have waited for Limits.ConnectTimeout are refused with Server
	// unavailable (0x88). It cannot be combined with Once.
	HoldClients bool
	// Run does the work until ctx ends. If it returns an error or panics, it is called again after
	// a pause, which grows to 5 seconds. If it returns nil, its work on this node is done.
	//
	// Run may call report on any goroutine: with an error for a problem that it handles itself, and
	// with nil when it is ready, or works again. Errors must contain no secrets.
	Run func(ctx context.Context, b *Broker, report func(error)) error
}

// WithService runs services with the broker. Give all nodes the same ones; the status names a
// service that a node lacks.
func WithService(s ...Service) Option {
	return func(c *config) { c.services = append(c.services, s...) }
}

// ServiceHook is a hook that comes with services, so that [WithHook] registers both. [New] calls
// Services once.
type ServiceHook interface {
	Services() []Service
}

// RunService runs a service that was not known to [New]. It may be called before [Broker.Start]. It
// returns nil when ctx ends, the broker stops, or the service is done. If New was given a service
// with that Name, RunService starts no second one, and only ends the first one with ctx. It affects
// only this node; call it on each.
//
// The error is [ErrStarted] while another call of RunService has the same Name, and
// [ErrInvalidArgument] if a [WithSubscription] has it.
func (b *Broker) RunService(ctx context.Context, s Service) error {
	if err := s.validate("RunService"); err != nil {
		return err
	}
	if b.IsWitness() {
		return nil
	}
	return partsOf(b).program.Services.Run(ctx, adaptService(b, s))
}

func (s *Service) validate(caller string) error {
	if err := naming.ValidateName(s.Name); err != nil {
		return errs.Invalidf("shoal: %s: Name %q: %w", caller, s.Name, err)
	}
	switch {
	case s.Run == nil:
		return errs.Invalidf("shoal: %s %q: Run is nil", caller, s.Name)
	case s.Once && s.HoldClients:
		return errs.Invalidf("shoal: %s %q: with Once, the other nodes would hold their clients for "+
			"ever; leave out Once or HoldClients", caller, s.Name)
	}
	return nil
}

// validateServices checks the services of the options and of the hooks.
func (p *brokerParts) validateServices() error {
	var errs []error
	names := make(map[string]bool)
	check := func(option string, s Service) {
		errs = append(errs, s.validate(option))
		if names[s.Name] {
			errs = append(errs, fmt.Errorf("shoal: %s: the Name %q is there twice", option, s.Name))
		}
		names[s.Name] = true
	}
	for _, s := range p.hooks.services {
		check("WithHook", s)
	}
	for _, s := range p.cfg.services {
		check("WithService", s)
	}
	for _, c := range p.cfg.consumers {
		errs = append(errs, c.validate(p.hooks.hasStreams()))
		run := func(context.Context, *Broker, func(error)) error { return nil }
		check("WithSubscription", Service{Name: c.name, Run: run})
	}
	return errors.Join(errs...)
}

// adaptService is no method, because its result reaches the engine; see partsOf.
func adaptService(b *Broker, s Service) wiring.ServiceConfig {
	return wiring.ServiceConfig{
		Name: s.Name, Once: s.Once, HoldClients: s.HoldClients,
		Run: func(ctx context.Context, report func(error)) error {
			return s.Run(partsOf(b).engine.WithPublic(ctx), b, report)
		},
	}
}
