package shoal

import (
	"errors"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/consumers"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/operate/wiring"
)

// extension is a hook of this module that keeps messages in the broker's own sessions, and so needs
// the engine. The hook embeds an inventory.Extension, which has this value.
type extension interface {
	// Bind is called by New. hold holds the clients back until something has subscribed. delivered
	// converts a message.
	Bind(b *Broker, e *engine.Broker, set *consumers.Set, hold func(name string) *inproc.Hold,
		delivered func(*engine.Message, *inproc.Delivery) Message) error
	// CheckSubscription precedes each subscription that an operator makes, of which no hook hears.
	CheckSubscription(filter string) error
	wiring.Extension
}

func (b *Broker) bindExtensions() error {
	p := partsOf(b)
	var all []error
	for _, h := range p.cfg.hooks {
		if x, ok := inventory.ExtensionOf(h).(extension); ok {
			hold := func(name string) *inproc.Hold { return p.program.Hold(name, "") }
			all = append(all, x.Bind(b, p.engine, p.program.Consumers, hold, deliveredMessage))
			p.program.AddExtension(x)
		}
	}
	return errors.Join(all...)
}
