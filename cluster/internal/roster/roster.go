package roster

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Config is the configuration of a Roster.
type Config struct {
	// Source finds the live processes. Unlike other Discoveries, it may report several with the
	// same name. Their descriptions must be complete.
	Source shoal.Discovery
	// Describe returns the current description of this node. Default: the node that is passed to
	// Run.
	Describe func() shoal.Node
	// OnNameConflict is called when another process gets the name of this node, and when that
	// process is gone.
	OnNameConflict func(bool)
	Logger         *slog.Logger
}

// Roster is a shoal.Discovery that reports one live process for each name.
type Roster struct {
	cfg     Config
	changed chan struct{} // capacity 1
	names   names

	mu    sync.Mutex
	found []shoal.Node // the last result of Source
}

// New returns a Roster.
func New(cfg Config) *Roster {
	return &Roster{cfg: cfg, changed: make(chan struct{}, 1), names: newNames()}
}

// Refresh makes the Roster check the description of this node, and the names, again.
func (r *Roster) Refresh() { syncx.Notify(r.changed) }

// Run implements shoal.Discovery.
func (r *Roster) Run(ctx context.Context, self shoal.Node, update func(live []shoal.Node)) error {
	ended := make(chan error, 1)
	go func() {
		ended <- r.cfg.Source.Run(ctx, self, func(found []shoal.Node) {
			r.mu.Lock()
			r.found = slices.Clone(found)
			r.mu.Unlock()
			r.Refresh()
		})
	}()
	var last map[string]shoal.Node
	conflict := nameConflict{r: r}
	for {
		live, other := r.live(self)
		if last == nil || !maps.EqualFunc(live, last, equal) {
			r.report(last, live)
			last = live
			nodes := make([]shoal.Node, 0, len(live))
			for _, name := range slices.Sorted(maps.Keys(live)) {
				nodes = append(nodes, live[name])
			}
			update(nodes)
		}
		select {
		case <-r.changed:
		case <-conflict.update(other):
		case err := <-ended:
			return err
		case <-ctx.Done():
			return <-ended
		}
	}
}

// live returns the live nodes, which include this one. other is another process with the name of
// this node, nil if there is none.
func (r *Roster) live(self shoal.Node) (live map[string]shoal.Node, other *candidate) {
	if r.cfg.Describe != nil {
		self = r.cfg.Describe()
	}
	own := newCandidate(self)
	byName := map[string][]*candidate{self.Name: {own}}
	r.mu.Lock()
	found := r.found
	r.mu.Unlock()
	for _, n := range found {
		if c := newCandidate(n); n.Name != self.Name || c.addr != own.addr {
			byName[n.Name] = append(byName[n.Name], c)
		}
	}
	live = make(map[string]shoal.Node, len(byName))
	for name, candidates := range byName {
		holder := r.names.holder(name, candidates)
		live[name] = holder.node
		if name != self.Name {
			continue
		}
		live[name] = self
		for _, c := range candidates {
			if c != own && (other == nil || c == holder) {
				c.holds = c == holder
				other = c
			}
		}
	}
	return live, other
}

func (r *Roster) report(last, live map[string]shoal.Node) {
	for name, n := range live {
		if _, ok := last[name]; !ok && last != nil {
			r.cfg.Logger.Info("node found", "node", name, "incarnation", n.Incarnation)
		}
	}
	for name := range last {
		if _, ok := live[name]; !ok {
			r.cfg.Logger.Info("node disappeared", "node", name)
		}
	}
}

func equal(a, b shoal.Node) bool {
	return a.Name == b.Name && a.Incarnation == b.Incarnation &&
		a.ServerReference == b.ServerReference && maps.Equal(a.Attributes, b.Attributes)
}
