package discovery

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/internal/gossip"
	"github.com/shoalmq/shoal/cluster/internal/network"
	"github.com/shoalmq/shoal/cluster/internal/roster"
)

// Gossip is a Discovery that uses gossip. Package cluster has gossip built in, so this type is only
// for applications with their own [shoal.Replicator]. Embed both in a struct that has the method
// Self, and pass that to [shoal.WithCluster]:
//
//	type node struct {
//		*replicator // your own, with the method Self
//		*discovery.Gossip
//	}
//
// Gossip transmits the complete [shoal.Node] of each node, which may have up to 512 bytes when
// encoded. Each node needs its own Gossip, on which Run can be called once.
type Gossip struct {
	// BindIP and Port are the address on which the node listens, with TCP and UDP. Defaults
	// cluster.DefaultBindIP and cluster.DefaultGossipPort.
	BindIP string
	Port   int
	// AdvertiseIP and AdvertisePort are the address at which other nodes reach this one. Defaults
	// BindIP and Port.
	AdvertiseIP   string
	AdvertisePort int
	// Join, Keys and Network are the same as Join, GossipKeys and Network in [cluster.Config].
	Join    []string
	Keys    [][]byte
	Network cluster.Network
	// Logger receives a line for each node that is found or lost. By default nothing is logged.
	Logger *slog.Logger
}

// Run implements [shoal.Discovery]. If several nodes have the same name, it reports only one of
// them.
func (g *Gossip) Run(ctx context.Context, self shoal.Node, update func(live []shoal.Node)) error {
	c := gossip.Config{
		Network: g.Network, IP: g.BindIP, Port: g.Port, AdvertiseIP: g.AdvertiseIP,
		AdvertisePort: g.AdvertisePort, Join: g.Join, Keys: g.Keys, Logger: g.Logger,
	}
	if c.Network == nil {
		c.Network = network.Real{}
	}
	c.IP = cmp.Or(c.IP, cluster.DefaultBindIP)
	c.Port = cmp.Or(c.Port, cluster.DefaultGossipPort)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	source := gossip.New(c)
	err := roster.New(roster.Config{Source: source, Logger: c.Logger}).Run(ctx, self, update)
	return errors.Join(err, source.Close())
}
