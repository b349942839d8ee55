package shoal

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/consumers"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// extension is a hook of this module that keeps messages in the broker's own sessions, and so needs
// the engine. The hook embeds an inventory.Extension, which has this value.
type extension interface {
	// Bind is called by New. hold holds the clients back until something has subscribed. delivered
	// converts a message.
	Bind(b *Broker, e *engine.Broker, set *consumers.Set, hold func(name string) *inproc.Hold,
		delivered func(*engine.Message, *inproc.Delivery) Message) error
	// AwaitSubscribed precedes each message of the program or of a bridge.
	AwaitSubscribed(ctx context.Context, topic string) error
	// CheckSubscription precedes each subscription that an operator makes, of which no hook hears.
	CheckSubscription(filter string) error
	// Wiring returns the settings that all nodes must share, by their names. memoryOnly says how
	// the broker would get a store, or is "" if it has one.
	Wiring(memoryOnly string) (settings map[string]string, warnings []string)
}

func (b *Broker) bindExtensions() error {
	p := partsOf(b)
	var all []error
	for _, h := range p.cfg.hooks {
		if x, ok := inventory.ExtensionOf(h).(extension); ok {
			hold := func(name string) *inproc.Hold { return b.addHold(name, "") }
			all = append(all, x.Bind(b, p.engine, p.consumers, hold, deliveredMessage))
			p.extensions = append(p.extensions, x)
		}
	}
	return errors.Join(all...)
}

func describeExtensions(b *Broker, w *inspect.Wiring) {
	for _, x := range partsOf(b).extensions {
		settings, warnings := x.Wiring(partsOf(b).cfg.remedyForNoStore())
		maps.Copy(w.Settings, settings)
		w.Others = append(w.Others, slices.Sorted(maps.Keys(settings))...)
		w.Warnings = append(w.Warnings, warnings...)
	}
}
