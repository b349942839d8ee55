package cluster

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/gossip"
	"github.com/shoalmq/shoal/cluster/internal/roster"
)

// finder finds the other nodes, either by gossip, or by asking the addresses that Config.Discovery
// lists. Both report live processes, from which the roster determines the live nodes.
type finder struct {
	gossip *gossip.Gossip // nil with Config.Discovery
	probe  *roster.Prober // nil without Config.Discovery
	roster *roster.Roster
	// owner is set by start. A disposable replica gets a new finder with each cluster, and the last
	// one may still report for a moment. It must not describe or change the log of the new one.
	owner *atomic.Pointer[running]
}

func finderOf(c *Cluster) finder { return c.finder.Load().(finder) }

func newFinder(c *Cluster) (f finder) {
	var source shoal.Discovery
	cfg := &c.cfg
	owner := new(atomic.Pointer[running])
	f.owner = owner
	describe := func() shoal.Node { return owner.Load().log.Self() }
	if cfg.Discovery == nil {
		g := gossip.Config{
			Network: cfg.Network, IP: cfg.BindIP, Port: max(cfg.GossipPort, 0),
			AdvertiseIP: cfg.AdvertiseIP, AdvertisePort: cfg.AdvertiseGossipPort,
			Join: cfg.Join, Resolver: cfg.Resolver,
			Keys: cfg.GossipKeys, Logger: cfg.Logger, Describe: describe,
			Serves:      func() bool { return owner.Load().log.Serving() },
			IsConnected: func(node string) bool { return owner.Load().mesh.IsConnected(node) },
		}
		if c.keyring != nil {
			keys := c.keyring.Keys()
			g.Keys = keys.Gossip
			g.Refused = c.keyring.Refused
			g.AcceptPlain, g.SendPlain = keys.AcceptsPlain, keys.SendsPlain
		}
		f.gossip = gossip.New(g)
		source = f.gossip
	} else {
		f.probe = roster.NewProber(roster.ProberConfig{
			Source: cfg.Discovery, Logger: cfg.Logger,
			Ask: func(ctx context.Context, addr string) (shoal.Node, error) {
				n, _, err := c.describe(ctx, addr)
				return n, err
			},
			Forget: func(addr string) { owner.Load().mesh.Forget(addr) },
		})
		source = f.probe
	}
	f.roster = roster.New(roster.Config{
		Source: source, Describe: describe, Logger: cfg.Logger,
		OnNameConflict: func(is bool) { owner.Load().log.SetNameConflict(is) },
	})
	return f
}

// listen binds the gossip port, if there is one, and returns its address for other nodes.
func (f finder) listen(log *slog.Logger) (addr string, err error) {
	if f.gossip == nil {
		return "", nil
	}
	addr, err = f.gossip.Listen()
	if err != nil {
		return "", portError(log, "GossipPort", err)
	}
	return addr, nil
}

// announceIncarnation tells the other nodes that this one has a new incarnation.
func (f finder) announceIncarnation() {
	if f.gossip != nil {
		f.gossip.Announce()
	}
	f.roster.Refresh()
}

// unreached returns the configured addresses at which this node has not found another one.
func (f finder) unreached() []string {
	if f.gossip != nil {
		return f.gossip.Unreached()
	}
	return f.probe.Unreached()
}

// isUnknown reports whether it is certain that no running node knows this one.
func (f finder) isUnknown() bool { return f.gossip != nil && f.gossip.IsUnknown() }

func (f finder) close() error {
	if f.gossip == nil {
		return nil
	}
	return f.gossip.Close()
}
