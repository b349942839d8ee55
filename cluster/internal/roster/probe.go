package roster

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	askInterval = 500 * time.Millisecond
	askTimeout  = 500 * time.Millisecond
	// maxMisses is how many requests in a row a live node may leave unanswered.
	maxMisses = 4
	// restartAfter is the time until a Discovery that has ended is started again.
	restartAfter = 5 * time.Second
)

// notListed is the result of Unreached before the Discovery has listed any addresses.
const notListed = "the nodes that Config.Discovery has not listed yet"

// ProberConfig is the configuration of a Prober.
type ProberConfig struct {
	// Source lists the nodes. Only the addresses of their links are used.
	Source shoal.Discovery
	// Ask asks a node for its description. Forget closes the connection to an address.
	Ask    func(ctx context.Context, addr string) (shoal.Node, error)
	Forget func(addr string)
	Logger *slog.Logger
}

// Prober asks the nodes at the addresses that a Discovery lists for their descriptions. So a
// Discovery must only know addresses, and may list nodes that are not running. Names, incarnations
// and attributes come from the nodes themselves, and a node is live while it answers. It is a
// shoal.Discovery that reports the nodes which answer.
type Prober struct {
	cfg     ProberConfig
	changed chan struct{} // capacity 1

	mu        sync.Mutex
	listed    []string // addresses
	unreached []string
}

// NewProber returns a Prober.
func NewProber(cfg ProberConfig) *Prober {
	return &Prober{cfg: cfg, changed: make(chan struct{}, 1), unreached: []string{notListed}}
}

// Unreached returns the listed addresses at which no node answers.
func (pr *Prober) Unreached() []string {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	return slices.Clone(pr.unreached)
}

// target is an address, with the node that has answered there.
type target struct {
	node   shoal.Node
	known  bool // a node has answered
	missed int  // number of requests since the last answer
}

// Run implements shoal.Discovery with one exception: it may report several nodes with the same
// name. Package roster chooses one.
func (pr *Prober) Run(ctx context.Context, self shoal.Node, update func([]shoal.Node)) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { pr.runSource(ctx, self) })
	own := self.Attributes[AttributePeer]
	targets := make(map[string]*target)
	t := time.NewTicker(askInterval)
	defer t.Stop()
	for {
		update(pr.round(ctx, self, own, targets))
		select {
		case <-t.C:
		case <-pr.changed:
		case <-ctx.Done():
			return nil
		}
	}
}

// runSource runs Source, and starts it again if it ends too early.
func (pr *Prober) runSource(ctx context.Context, self shoal.Node) {
	for {
		err := guard.Call(pr.cfg.Logger, func() error {
			return pr.cfg.Source.Run(ctx, self, pr.list)
		})
		if ctx.Err() != nil {
			return
		}
		pr.cfg.Logger.Error("Config.Discovery has ended and will be restarted; until then, the nodes that it listed last are used",
			"node", self.Name, "error", err, "after", restartAfter)
		if !syncx.Sleep(ctx, restartAfter) {
			return
		}
	}
}

// list records the nodes that Source lists.
func (pr *Prober) list(nodes []shoal.Node) {
	addrs := make([]string, 0, len(nodes))
	for _, n := range nodes {
		if addr := n.Attributes[AttributePeer]; addr != "" {
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	pr.mu.Lock()
	pr.listed = slices.Compact(addrs)
	pr.mu.Unlock()
	syncx.Notify(pr.changed)
}

// round asks all nodes once, and returns those that are live.
func (pr *Prober) round(ctx context.Context, self shoal.Node, own string,
	targets map[string]*target,
) []shoal.Node {
	pr.mu.Lock()
	listed := pr.listed
	pr.mu.Unlock()
	for addr := range targets {
		if !slices.Contains(listed, addr) {
			delete(targets, addr)
			pr.cfg.Forget(addr)
		}
	}
	var wg sync.WaitGroup
	for _, addr := range listed {
		if addr == own {
			continue
		}
		p := targets[addr]
		if p == nil {
			p = &target{}
			targets[addr] = p
		}
		wg.Go(func() { pr.ask(ctx, addr, p) })
	}
	wg.Wait()
	live := []shoal.Node{self}
	var unreached []string
	for _, addr := range listed {
		switch p := targets[addr]; {
		case p == nil: // the address of this node
		case p.known:
			live = append(live, p.node)
		default:
			unreached = append(unreached, addr)
		}
	}
	pr.mu.Lock()
	if listed != nil {
		pr.unreached = unreached
	}
	pr.mu.Unlock()
	return live
}

func (pr *Prober) ask(ctx context.Context, addr string, p *target) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	n, err := pr.cfg.Ask(ctx, addr)
	switch {
	case err == nil:
		*p = target{node: n, known: true}
	default:
		pr.cfg.Logger.Debug("no node answers", "addr", addr, "error", err)
		p.missed++
		if p.missed > maxMisses {
			p.known = false
		}
	}
}
