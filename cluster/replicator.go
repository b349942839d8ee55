package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/peer"
	"github.com/shoalmq/shoal/cluster/internal/raftlog"
	"github.com/shoalmq/shoal/cluster/internal/roster"
)

// SetPeers implements shoal.Replicator.
func (c *Cluster) SetPeers(live []shoal.Node) {
	r := runningOf(c)
	if r == nil {
		return
	}
	c.addresses.setLive(live)
	for _, n := range live {
		if addr := n.Attributes[AttributePeer]; addr != "" && n.Name != r.self.Name {
			r.mesh.SetAddress(n.Name, addr)
		}
	}
	r.log.SetPeers(live)
}

// Propose implements shoal.Replicator.
func (c *Cluster) Propose(ctx context.Context, cmd []byte) (any, error) {
	r := runningOf(c)
	if r == nil {
		return nil, errNotStarted
	}
	return r.log.Propose(ctx, cmd)
}

var errNotStarted = fmt.Errorf("%w: %w", shoal.ErrNotReplicated, shoal.ErrNotStarted)

// ProposeAsync implements shoal.Replicator.
//
//go:noinline
func (c *Cluster) ProposeAsync(cmd []byte, done func(result any, err error)) {
	proposeAsync(c, (*raftlog.Log).ProposeAsync, cmd, done)
}

// ProposeStable implements shoal.Replicator.
//
//go:noinline
func (c *Cluster) ProposeStable(cmd []byte, done func(result any, err error)) {
	proposeAsync(c, (*raftlog.Log).ProposeStable, cmd, done)
}

func proposeAsync(c *Cluster, propose func(*raftlog.Log, []byte, func(any, error)), cmd []byte,
	done func(any, error),
) {
	r := runningOf(c)
	switch {
	case r != nil:
		propose(r.log, cmd, done)
	case done != nil:
		go done(nil, errNotStarted)
	}
}

// MaxCommand implements shoal.CommandLimiter.
func (c *Cluster) MaxCommand() int { return raftlog.MaxCommand }

// Stable implements shoal.Replicator. It reports whether Config.Dir is set.
func (c *Cluster) Stable() bool { return c.cfg.Dir != "" }

// Barrier implements shoal.Replicator.
func (c *Cluster) Barrier(ctx context.Context) error {
	r := runningOf(c)
	if r == nil {
		return shoal.ErrNotStarted
	}
	return r.log.Barrier(ctx)
}

// Forward implements shoal.Replicator.
func (c *Cluster) Forward(node string, batch []byte, done func(error)) bool {
	r := runningOf(c)
	return r != nil && r.mesh.Forward(node, batch, done)
}

// Call implements shoal.Replicator. If the other node's StateMachine.Serve returns an error,
// Call returns an error with the same text.
func (c *Cluster) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	r := runningOf(c)
	if r == nil {
		return nil, shoal.ErrNotStarted
	}
	return r.mesh.Call(ctx, node, request)
}

// Yield implements shoal.Yielder.
func (c *Cluster) Yield(ctx context.Context) error {
	r := runningOf(c)
	if r == nil {
		return shoal.ErrNotStarted
	}
	return r.log.Yield(ctx)
}

// Serving implements shoal.Replicator.
func (c *Cluster) Serving() bool {
	r := runningOf(c)
	return r != nil && r.log.Serving()
}

// peerAddresses are the addresses of the nodes, as the discovery reports them.
type peerAddresses struct {
	mu   sync.Mutex
	live map[string]string
}

func (a *peerAddresses) setLive(live []shoal.Node) {
	a.mu.Lock()
	defer a.mu.Unlock()
	clear(a.live)
	for _, n := range live {
		a.live[n.Name] = n.Attributes[AttributePeer]
	}
}

func (a *peerAddresses) of(node string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.live[node]
}

// peers implements raftlog.Peers with the mesh.
type peers struct {
	self      string
	mesh      *peer.Mesh
	addresses *peerAddresses
	roster    *roster.Roster
}

func (p *peers) Control(ctx context.Context, node string, request []byte) ([]byte, error) {
	return p.mesh.Control(ctx, node, request)
}

// NodeUp opens the link to a node. While the log is replayed, the address in the log may be old, so
// the address of the discovery has precedence.
func (p *peers) NodeUp(n shoal.Node) {
	p.roster.NodeUp(n)
	if n.Name == p.self {
		return
	}
	addr := p.addresses.of(n.Name)
	if addr == "" {
		addr = n.Attributes[AttributePeer]
	}
	p.mesh.SetAddress(n.Name, addr)
	p.mesh.NodeUp(n.Name)
}

func (p *peers) NodeDown(node string) {
	p.roster.NodeDown(node)
	if node != p.self {
		p.mesh.NodeDown(node)
	}
}

// handler passes what other nodes send to the broker's state machine, or to the raft log after this
// has started.
type handler struct {
	sm  shoal.StateMachine
	log atomic.Pointer[raftlog.Log]
}

func (h *handler) Receive(node string, batch []byte, accepted func(error)) {
	h.sm.Receive(node, batch, accepted)
}

func (h *handler) Serve(ctx context.Context, node string, request []byte) ([]byte, error) {
	return h.sm.Serve(ctx, node, request)
}

func (h *handler) Control(ctx context.Context, node string, request []byte) ([]byte, error) {
	l := h.log.Load()
	if l == nil {
		return nil, shoal.ErrNotStarted
	}
	return l.Control(ctx, node, request)
}

// level returns the level of the cluster, 0 before it is known.
func (h *handler) level() int {
	if l := h.log.Load(); l != nil {
		return l.Level()
	}
	return 0
}
