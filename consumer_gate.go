package shoal

import (
	"context"
	"errors"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// A node admits no client, and accepts no message of the program or of a bridge, until all that
// consumes on its behalf has subscribed. Each consumer has a hold on the node's inproc.Gate.

// addHold is inproc.Gate.Add. It returns nil on a witness, where no consumer runs.
func (b *Broker) addHold(name, clientID string) *inproc.Hold {
	if partsOf(b).cfg.isWitness() {
		return nil
	}
	return partsOf(b).gate.Add(name, clientID)
}

// ExpectConsumer implements inventory.Source.
func (s inventorySource) ExpectConsumer(name string) inventory.Hold {
	return s.services.b.addHold(name, "")
}

// awaitConsumers implements engine.Config.AwaitSubscriptions.
func (b *Broker) awaitConsumers(ctx context.Context, publisher, topic string) error {
	if !partsOf(b).gate.IsOpen() {
		limited, cancel := context.WithTimeout(ctx, membership.LeaseWait)
		defer cancel()
		if err := b.awaitGate(limited, publisher); err != nil {
			return err
		}
	}
	for _, x := range partsOf(b).extensions {
		if err := x.AwaitSubscribed(ctx, topic); err != nil {
			return err
		}
	}
	return nil
}

// awaitGate returns when the gate is open for a publisher, or with an error when ctx ends or
// Shutdown begins.
func (b *Broker) awaitGate(ctx context.Context, publisher string) error {
	p := partsOf(b)
	return publicError(p.gate.Await(ctx, p.engine.Stopping(), publisher))
}

// gateProblems describes the consumers that hold the clients back.
func (b *Broker) gateProblems() (list []string) {
	services := &partsOf(b).services
	for name, err := range partsOf(b).gate.Failures() {
		problem := name + services.where() + " has not subscribed yet, and holds the clients back"
		if err != nil && !errors.Is(err, context.Canceled) {
			problem += ": " + services.forStatus(err.Error())
		}
		list = append(list, problem)
	}
	slices.Sort(list)
	return list
}
