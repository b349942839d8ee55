package discovery

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

// DefaultInterval is the default of DNS.Interval.
const DefaultInterval = 5 * time.Second

// lookupTimeout limits the duration of one lookup.
const lookupTimeout = 5 * time.Second

// DNS is a Discovery that looks up a host name periodically. The name must have the addresses
// of all nodes, like the name of a headless service in Kubernetes. If a lookup fails, DNS keeps
// the addresses of the previous one.
type DNS struct {
	// Name is the host name and the PeerPort of all nodes, such as "shoal.example.com:17946".
	Name string
	// Interval is the time between two lookups. Default DefaultInterval.
	Interval time.Duration
	// Resolver looks up the name. Default [net.DefaultResolver].
	Resolver cluster.Resolver
	// Logger receives a warning when lookups start to fail. Default [slog.Default].
	Logger *slog.Logger
}

// Validate returns an error if Name has no port.
func (d DNS) Validate() error {
	if host, port, err := net.SplitHostPort(d.Name); err != nil || host == "" || port == "" {
		return fmt.Errorf("discovery: DNS.Name is %q; it needs a name and a port (host:port)", d.Name)
	}
	return nil
}

// Run implements [shoal.Discovery].
func (d DNS) Run(ctx context.Context, self shoal.Node, update func(live []shoal.Node)) error {
	if err := d.Validate(); err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(d.Name)
	if d.Resolver == nil {
		d.Resolver = net.DefaultResolver
	}
	if d.Interval <= 0 {
		d.Interval = DefaultInterval
	}
	d.Logger = cmp.Or(d.Logger, slog.Default())
	t := time.NewTicker(d.Interval)
	defer t.Stop()
	var last []string
	failing := false
	for {
		ips, err := d.lookUp(ctx, host)
		if err != nil && !failing && ctx.Err() == nil {
			d.Logger.Warn("cannot look up the addresses of the nodes; will try again",
				"name", host, "error", err, "every", d.Interval)
		}
		failing = err != nil
		slices.Sort(ips)
		if err == nil && !slices.Equal(ips, last) {
			last = ips
			nodes := []shoal.Node{self}
			for _, ip := range ips {
				addr := net.JoinHostPort(ip, port)
				if addr != self.Attributes[cluster.AttributePeer] {
					nodes = append(nodes, At(addr))
				}
			}
			update(nodes)
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (d DNS) lookUp(ctx context.Context, host string) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	return d.Resolver.LookupHost(ctx, host)
}
