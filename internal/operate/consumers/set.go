package consumers

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/ownqueue"
)

// Set has the consumers of a broker. All methods may be called concurrently.
type Set struct {
	b       *engine.Broker
	limits  deadletters.Limits
	changed func() // is called after LetterNames has changed

	mu     sync.Mutex
	byName map[string]*Consumer
}

// NewSet returns an empty Set.
func NewSet(b *engine.Broker, limits deadletters.Limits, changed func()) *Set {
	return &Set{b: b, limits: limits, changed: changed, byName: make(map[string]*Consumer)}
}

// Add adds a consumer, in place of an earlier one with its name. The caller runs it.
func (s *Set) Add(cfg Config) *Consumer {
	c := &Consumer{Config: cfg, b: s.b}
	wanted := cfg.Filters
	if cfg.Feed != nil {
		wanted = nil
	}
	c.worker = inproc.NewWorker(s.b, cfg.Name, wanted, cfg.Options, cfg.Handle)
	c.letters = &letters{b: s.b, cfg: deadletters.Config{
		Bridge: lettersName(cfg.Name), ClientID: engine.ReservedPrefix + cfg.Name,
		Log: s.b.Logger().With(slog.String("service", cfg.Name)), Limits: s.limits,
	}}
	c.worker.OnSetAside(c.letters.add)
	s.mu.Lock()
	s.byName[cfg.Name] = c
	s.mu.Unlock()
	s.changed()
	return c
}

// Get returns the consumer with a name, or nil.
func (s *Set) Get(name string) *Consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byName[name]
}

// all returns the consumers, sorted by name.
func (s *Set) all() []*Consumer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.byName), func(x, y *Consumer) int {
		return strings.Compare(x.Name, y.Name)
	})
}

// LetterNames returns the names under which the consumers have their dead letters.
func (s *Set) LetterNames() (names []string) {
	for _, c := range s.all() {
		names = append(names, lettersName(c.Name))
	}
	return names
}

// DeadLettersOf reports whether a name is one of LetterNames. The Store is nil unless this node is
// connected to the consumer's session.
func (s *Set) DeadLettersOf(name string) (_ *deadletters.Store, isConsumer bool) {
	own, hasPrefix := strings.CutPrefix(name, ownqueue.SubscriptionLetters)
	c := s.Get(own)
	if !hasPrefix || c == nil {
		return nil, false
	}
	if t := c.letters.currentTurn(); t != nil {
		return t.store, true
	}
	return nil, true
}
