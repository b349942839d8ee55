package inproc

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// pool decides which node gets the next call of a Dispatcher. With Spread, the nodes take turns.
// Otherwise one node gets all calls for as long as it works, at first this one.
type pool struct {
	d        *Dispatcher
	turn     chan struct{} // held by the batch that gets the next idle node
	released chan struct{} // has one element if a node may have become idle

	mu      sync.Mutex
	nodes   []*poolNode // with Spread; the node that has got a call last is at the end
	current *poolNode   // without Spread
	running int         // the calls on all nodes
}

// poolNode is what the pool knows of a node's Worker.
type poolNode struct {
	name        string
	running     int
	pause       time.Duration // grows with each failure in a row
	pausedUntil time.Time
}

func newPool(d *Dispatcher) *pool {
	return &pool{
		d: d, turn: make(chan struct{}, 1), released: make(chan struct{}, 1),
		current: &poolNode{name: d.Worker.b.NodeName()},
	}
}

// acquire waits for a node that can take a call. It returns nil when ctx has ended.
func (p *pool) acquire(ctx context.Context) *poolNode {
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	for ctx.Err() == nil {
		if node := p.takeIdle(); node != nil {
			return node
		}
		select {
		case <-p.released:
		case <-time.After(nodeInterval):
		case <-ctx.Done():
		}
	}
	return nil
}

// takeIdle counts a call for the first node that can take one, or returns nil.
func (p *pool) takeIdle() *poolNode {
	var names []string
	if p.d.Spread {
		names = p.d.nodes()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	node := p.current
	if p.d.Spread {
		node = p.nextInTurn(names)
	} else if !p.isIdle(node) || p.running > node.running { // the node before it must finish first
		node = nil
	}
	if node != nil {
		node.running++
		p.running++
	}
	return node
}

func (p *pool) isIdle(node *poolNode) bool {
	return node.running < p.d.Worker.opts.Calls && !node.isPaused()
}

func (n *poolNode) isPaused() bool {
	return !n.pausedUntil.IsZero() && time.Until(n.pausedUntil) > 0
}

// nextInTurn brings the nodes up to date with the names, and returns the first idle one, or nil.
func (p *pool) nextInTurn(names []string) *poolNode {
	p.nodes = slices.DeleteFunc(p.nodes, func(n *poolNode) bool {
		return !slices.Contains(names, n.name)
	})
	for _, name := range names {
		if !slices.ContainsFunc(p.nodes, func(n *poolNode) bool { return n.name == name }) {
			p.nodes = append(p.nodes, &poolNode{name: name})
		}
	}
	i := slices.IndexFunc(p.nodes, p.isIdle)
	if i < 0 {
		return nil
	}
	node := p.nodes[i]
	p.nodes = append(slices.Delete(p.nodes, i, i+1), node)
	return node
}

// release ends a call. err is its result, and the batch has failed in that many earlier calls.
func (p *pool) release(node *poolNode, err error, earlierFailures int) {
	var after string
	if err != nil && !p.d.Spread {
		after = p.d.nodeAfter(node.name)
	}
	defer syncx.Notify(p.released)
	p.mu.Lock()
	defer p.mu.Unlock()
	node.running--
	p.running--
	unavailable := errors.Is(err, errUnavailable)
	switch {
	case err == nil || isSetAside(err):
		node.pause = 0
	case p.d.Spread:
		// Only the first failure counts against the node. Otherwise one message that always fails
		// would make all nodes pause. Calls that fail together count as one.
		if (unavailable || earlierFailures == 0) && !node.isPaused() {
			node.pause = guard.NextPause(node.pause)
			node.pausedUntil = time.Now().Add(node.pause)
		}
	case node != p.current: // another call has replaced the node already
	case errors.Is(err, errNoLease): // no other Worker can be given the batch either
		node.pausedUntil = time.Now().Add(nodeInterval)
	case unavailable:
		p.replaceCurrent(after).pausedUntil = time.Now().Add(nodeInterval)
	case earlierFailures+1 >= handOverAfter:
		p.replaceCurrent(after)
	}
}

// replaceCurrent returns the new current node. The caller holds p.mu.
func (p *pool) replaceCurrent(name string) *poolNode {
	if name != p.current.name {
		p.current = &poolNode{name: name}
	}
	return p.current
}
