package shoal

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
)

// adaptCluster sets the default durability of a node, and returns its Replicator. cfg.Storage is
// nil unless the nodes share a store.
func adaptCluster(cfg *engine.Config, c Cluster) membership.Replicator {
	d := &cfg.Durabilities
	if d.Broker == ack.DurabilityDefault && cfg.Storage == nil && c.Stable() {
		d.Broker = ack.DurabilityFsync
	}
	syncs := d.Broker == ack.DurabilityFsync
	for _, ofListener := range d.Listeners {
		syncs = syncs || ofListener == ack.DurabilityFsync
	}
	if syncs {
		return syncingCluster{clusterAdapter{c}}
	}
	return clusterAdapter{c}
}

// syncingCluster is the Replicator of a node with the durability fsync. It makes every command
// stable, so that no caller has to think of it.
//
// That includes the commands for which no client waits. A node that keeps its power could otherwise
// have applied entries that the others have lost, and raft cannot undo those.
type syncingCluster struct{ clusterAdapter }

var _ membership.Syncing = syncingCluster{}

func (s syncingCluster) Propose(ctx context.Context, cmd []byte) (any, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	type outcome struct {
		result any
		err    error
	}
	done := make(chan outcome, 1)
	s.ProposeStable(cmd, func(result any, err error) { done <- outcome{result, err} })
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s syncingCluster) ProposeAsync(cmd []byte, done func(result any, err error)) {
	s.ProposeStable(cmd, done)
}

func (s syncingCluster) ProposeUnsynced(cmd []byte, done func(result any, err error)) {
	s.Cluster.ProposeAsync(cmd, done)
}
