package program

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/server/config"
)

// namedBridge is a bridge with its settings.
type namedBridge struct {
	settings config.Named
	bridge   shoal.Bridge
	// deliveries are its hooks for delivery-filters, if it has that key.
	deliveries []any
}

// isFixed reports whether the bridge sees each published message. Such a hook slows all messages
// down, so the broker has it only if a bridge needs it from the start.
func (n *namedBridge) isFixed() bool {
	f, ok := n.settings.Settings.(*config.KafkaBridge)
	return ok && f.PublishEvents
}

// withoutHooks hides the hook methods of a bridge from the broker, which could then not replace it.
type withoutHooks struct{ shoal.Bridge }

// bridgeSet has the bridges of the program. It is the hook that passes the events of clients to
// them.
type bridgeSet struct {
	now atomic.Pointer[[]*namedBridge]
	// seesDeliveries says that the broker has the hook deliveryEvents. That hook slows down all
	// acknowledgements, so the broker has it only if a bridge needs it from the start.
	seesDeliveries bool
}

// createBridges creates the bridges of a configuration. It reuses those in old whose settings are
// the same.
func createBridges(l *config.Loaded, old []*namedBridge) ([]*namedBridge, error) {
	named, err := l.AllBridges()
	if err != nil {
		return nil, err
	}
	all := make([]*namedBridge, 0, len(named))
	for _, n := range named {
		if was := bridgeNamed(old, n.Name); was != nil && reflect.DeepEqual(was.settings, n) {
			all = append(all, was)
			continue
		}
		br, err := newBridge(n)
		if err != nil {
			where := l.BridgePath
			if l.Given("bridges." + n.Name) {
				where = l.GivenBy("bridges." + n.Name)
			}
			return nil, &config.UsageError{Err: fmt.Errorf("%s: %w", where, err)}
		}
		created := &namedBridge{settings: n, bridge: br}
		if optional, ok := br.(shoal.OptionalHooks); ok {
			created.deliveries = optional.OptionalHooks()
		}
		all = append(all, created)
	}
	return all, nil
}

func bridgeNamed(all []*namedBridge, name string) *namedBridge {
	for _, n := range all {
		if n.settings.Name == name {
			return n
		}
	}
	return nil
}

func (s *bridgeSet) all() []*namedBridge { return *s.now.Load() }

func (s *bridgeSet) set(all []*namedBridge) { s.now.Store(&all) }

// options returns the options of the broker. reloads says that there is a file, which may get a
// bridge later.
func (s *bridgeSet) options(reloads bool) (opts []shoal.Option) {
	for _, n := range s.all() {
		s.seesDeliveries = s.seesDeliveries || len(n.deliveries) > 0
		if n.isFixed() {
			opts = append(opts, shoal.WithBridge(n.bridge))
		} else {
			opts = append(opts, shoal.WithBridge(withoutHooks{n.bridge}))
		}
	}
	if reloads || len(opts) > 0 {
		opts = append(opts, shoal.WithHook(s))
	}
	if s.seesDeliveries {
		opts = append(opts, shoal.WithHook(deliveryEvents{s}))
	}
	return opts
}

// change stops and starts bridges until b has those of next. A bridge that is replaced continues
// with its session. change returns the keys of what it has changed, and of what needs a restart.
func (s *bridgeSet) change(ctx context.Context, b *shoal.Broker, next []*namedBridge,
	log *slog.Logger,
) (applied, restart []string) {
	var names []string
	for _, n := range slices.Concat(s.all(), next) {
		names = append(names, n.settings.Name)
	}
	for _, name := range each(names) {
		was, wanted := bridgeNamed(s.all(), name), bridgeNamed(next, name)
		switch {
		case was == wanted:
			continue
		case was != nil && was.isFixed(), wanted != nil && wanted.isFixed(),
			wanted != nil && len(wanted.deliveries) > 0 && !s.seesDeliveries:
			restart = append(restart, "bridges."+name)
			continue
		}
		if err := s.replace(ctx, b, was, wanted); err != nil {
			log.Error("a bridge was not changed", "bridge", name, "error", err)
			continue
		}
		applied = append(applied, "bridges."+name)
		if wanted == nil {
			log.Warn("a bridge was removed, and still collects messages; if it will not return, "+
				"delete them", "bridge", name, "command", "shoalctl consumers delete "+name)
		}
	}
	return applied, restart
}

// replace stops was and starts wanted. Each may be nil.
func (s *bridgeSet) replace(ctx context.Context, b *shoal.Broker, was, wanted *namedBridge) error {
	if was != nil {
		if err := b.RemoveBridge(ctx, was.settings.Name); err != nil {
			return err
		}
	}
	rest := slices.DeleteFunc(slices.Clone(s.all()), func(n *namedBridge) bool { return n == was })
	if wanted == nil {
		s.set(rest)
		return nil
	}
	s.set(append(rest, wanted)) // until now, was has put the events into the session
	err := b.AddBridge(withoutHooks{wanted.bridge})
	if err != nil {
		s.set(rest)
	}
	return err
}

// tell calls fn for each bridge that is an observer of the type T, unless the broker calls it.
func tell[T, E any](s *bridgeSet, fn func(observer T, event E), event E) {
	for _, n := range s.all() {
		if o, ok := n.bridge.(T); ok && !n.isFixed() {
			fn(o, event)
		}
	}
}

// Connected implements shoal.ConnectObserver.
func (s *bridgeSet) Connected(e shoal.ConnectedEvent) {
	tell(s, shoal.ConnectObserver.Connected, e)
}

// Disconnected implements shoal.DisconnectObserver.
func (s *bridgeSet) Disconnected(e shoal.DisconnectedEvent) {
	tell(s, shoal.DisconnectObserver.Disconnected, e)
}

// Subscribed implements shoal.SubscriptionObserver.
func (s *bridgeSet) Subscribed(e shoal.SubscribedEvent) {
	tell(s, shoal.SubscriptionObserver.Subscribed, e)
}

// Unsubscribed implements shoal.UnsubscriptionObserver.
func (s *bridgeSet) Unsubscribed(e shoal.UnsubscribedEvent) {
	tell(s, shoal.UnsubscriptionObserver.Unsubscribed, e)
}

// SessionEnded implements shoal.SessionObserver.
func (s *bridgeSet) SessionEnded(clientID string) {
	tell(s, shoal.SessionObserver.SessionEnded, clientID)
}

// deliveryEvents is the hook that passes acknowledged and dropped messages to the bridges.
type deliveryEvents struct{ bridges *bridgeSet }

// tellDeliveries calls fn for each hook of a bridge that is an observer of the type T.
func tellDeliveries[T, E any](s *bridgeSet, fn func(observer T, event E), event E) {
	for _, n := range s.all() {
		for _, hook := range n.deliveries {
			if o, ok := hook.(T); ok {
				fn(o, event)
			}
		}
	}
}

// MessageAcknowledged implements shoal.AcknowledgeObserver.
func (d deliveryEvents) MessageAcknowledged(e shoal.AcknowledgedEvent) {
	tellDeliveries(d.bridges, shoal.AcknowledgeObserver.MessageAcknowledged, e)
}

// MessageDropped implements shoal.DropObserver.
func (d deliveryEvents) MessageDropped(e shoal.DroppedEvent) {
	tellDeliveries(d.bridges, shoal.DropObserver.MessageDropped, e)
}

// WantsDrop implements metrics.DropFilter.
func (d deliveryEvents) WantsDrop(e metrics.DroppedEvent) bool {
	for _, n := range d.bridges.all() {
		for _, hook := range n.deliveries {
			if metrics.WantsDrop(hook, e) {
				return true
			}
		}
	}
	return false
}
