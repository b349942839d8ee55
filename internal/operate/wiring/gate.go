package wiring

import (
	"context"
	"errors"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/membership"
)

// A node admits no client, and accepts no message of the application or of a bridge, until all that
// consumes on its behalf has subscribed. Each consumer has a hold on the node's inproc.Gate.

// Hold is inproc.Gate.Add. It returns nil on a witness, where no consumer runs.
func (p *Application) Hold(name, clientID string) *inproc.Hold {
	if p.cfg.IsWitness {
		return nil
	}
	return p.gate.Add(name, clientID)
}

// AwaitReady returns when neither a service nor a consumer holds the clients back.
func (p *Application) AwaitReady(ctx context.Context) error {
	if err := p.Services.AwaitReady(ctx); err != nil {
		return err
	}
	return p.gate.Await(ctx, p.b.Stopping(), "")
}

// holdClients lets each authentication wait for the services, whose data it may need.
func (p *Application) holdClients(a *access.Funcs) {
	authenticate := a.Authenticate
	a.Authenticate = func(ctx context.Context, c access.Credentials) (*access.Principal, error) {
		if err := p.AwaitReady(ctx); err != nil {
			return nil, access.NotAsked(err)
		}
		return authenticate(ctx, c)
	}
	begin := a.Begin
	if begin == nil {
		return
	}
	a.Begin = func(ctx context.Context, c access.Credentials, method string,
	) (access.Exchange, error) {
		if err := p.AwaitReady(ctx); err != nil {
			return nil, access.NotAsked(err)
		}
		return begin(ctx, c, method)
	}
}

// awaitConsumers implements engine.Config.AwaitSubscriptions.
func (p *Application) awaitConsumers(ctx context.Context, publisher, topic string) error {
	if !p.gate.IsOpen() {
		limited, cancel := context.WithTimeout(ctx, membership.LeaseWait)
		defer cancel()
		if err := p.gate.Await(limited, p.b.Stopping(), publisher); err != nil {
			return err
		}
	}
	for _, x := range p.extensions {
		if err := x.AwaitSubscribed(ctx, topic); err != nil {
			return err
		}
	}
	return nil
}

// gateProblems describes the consumers that hold the clients back.
func (p *Application) gateProblems() (list []string) {
	for name, err := range p.gate.Failures() {
		problem := name + onNode(p.b) + " has not subscribed yet, so clients have to wait"
		if err != nil && !errors.Is(err, context.Canceled) {
			problem += ": " + forStatus(p.b, err.Error())
		}
		list = append(list, problem)
	}
	slices.Sort(list)
	return list
}
