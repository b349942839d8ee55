package cluster

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/peer"
	"github.com/shoalmq/shoal/cluster/internal/raftlog"
	"github.com/shoalmq/shoal/cluster/internal/roster"
)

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

// peers is the mesh as package raftlog uses it.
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
