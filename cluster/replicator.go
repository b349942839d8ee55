package cluster

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/raftlog"
)

// SetPeers implements shoal.Replicator.
func (c *Cluster) SetPeers(live []shoal.Node) {
	r := c.running.Load()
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
	r := c.running.Load()
	if r == nil {
		return nil, errNotStarted
	}
	return r.log.Propose(ctx, cmd)
}

var errNotStarted = fmt.Errorf("%w: %w", shoal.ErrNotReplicated, shoal.ErrNotStarted)

// ProposeAsync implements shoal.Replicator.
func (c *Cluster) ProposeAsync(cmd []byte, done func(result any, err error)) {
	c.proposeAsync((*raftlog.Log).ProposeAsync, cmd, done)
}

// ProposeStable implements shoal.Replicator.
func (c *Cluster) ProposeStable(cmd []byte, done func(result any, err error)) {
	c.proposeAsync((*raftlog.Log).ProposeStable, cmd, done)
}

func (c *Cluster) proposeAsync(propose func(*raftlog.Log, []byte, func(any, error)), cmd []byte,
	done func(any, error),
) {
	r := c.running.Load()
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
	r := c.running.Load()
	if r == nil {
		return shoal.ErrNotStarted
	}
	return r.log.Barrier(ctx)
}

// Forward implements shoal.Replicator.
func (c *Cluster) Forward(node string, batch []byte, done func(error)) bool {
	r := c.running.Load()
	return r != nil && r.mesh.Forward(node, batch, done)
}

// Call implements shoal.Replicator. If the other node's StateMachine.Serve returns an error,
// Call returns an error with the same text.
func (c *Cluster) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	r := c.running.Load()
	if r == nil {
		return nil, shoal.ErrNotStarted
	}
	return r.mesh.Call(ctx, node, request)
}

// Yield implements shoal.Yielder.
func (c *Cluster) Yield(ctx context.Context) error {
	r := c.running.Load()
	if r == nil {
		return shoal.ErrNotStarted
	}
	return r.log.Yield(ctx)
}

// Serving implements shoal.Replicator.
func (c *Cluster) Serving() bool {
	r := c.running.Load()
	return r != nil && r.log.Serving()
}
