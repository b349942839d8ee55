package wiring

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// Consumers runs the functions to which the application has messages given: those of
// shoal.WithSubscription, and the handlers of streams.
//
// A consumer has one persistent session in the cluster, and a worker on each node. The node that is
// connected to the session gives each message to a worker, and keeps the dead letters; see package
// inproc. The messages come from the session's subscriptions, or from a Feed. All methods may be
// called concurrently.
type Consumers struct {
	b   *engine.Broker
	app *Application

	mu     sync.Mutex
	byName map[string]*Consumer
}

// Add adds a consumer, in place of an earlier one with its name. The caller runs it.
func (s *Consumers) Add(cfg ConsumerConfig) *Consumer {
	c := &Consumer{ConsumerConfig: cfg, b: s.b}
	wanted := cfg.Filters
	if cfg.Feed != nil {
		wanted = nil
	}
	c.worker = inproc.NewWorker(s.b, cfg.Name, wanted, cfg.Options, cfg.Handle)
	c.letters = &letters{b: s.b, cfg: deadletters.Config{
		Bridge: lettersName(cfg.Name), ClientID: engine.ReservedPrefix + cfg.Name,
		Log: s.b.Logger().With(slog.String("service", cfg.Name)), Limits: s.app.cfg.DeadLetters,
	}}
	c.worker.OnSetAside(c.letters.add)
	s.mu.Lock()
	s.byName[cfg.Name] = c
	s.mu.Unlock()
	s.app.Bridges.consumerAdded()
	return c
}

// Get returns the consumer with a name, or nil.
func (s *Consumers) Get(name string) *Consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byName[name]
}

// all returns the consumers, sorted by name.
func (s *Consumers) all() []*Consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.byName), func(x, y *Consumer) int {
		return strings.Compare(x.Name, y.Name)
	})
}

// letterNames returns the names under which the consumers have their dead letters.
func (s *Consumers) letterNames() (names []string) {
	for _, c := range s.all() {
		names = append(names, lettersName(c.Name))
	}
	return names
}

// deadLettersOf reports whether a name is one of letterNames. The Store is nil unless this node is
// connected to the consumer's session.
func (s *Consumers) deadLettersOf(name string) (_ *deadletters.Store, isConsumer bool) {
	own, hasPrefix := strings.CutPrefix(name, naming.SubscriptionLetters)
	c := s.Get(own)
	if !hasPrefix || c == nil {
		return nil, false
	}
	if t := c.letters.currentTurn(); t != nil {
		return t.store, true
	}
	return nil, true
}
