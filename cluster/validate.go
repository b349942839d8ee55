package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"syscall"
	"time"
	"unicode"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/gossip"
	"github.com/shoalmq/shoal/cluster/internal/network"
	"github.com/shoalmq/shoal/internal/base/setting"
)

// validate checks a Config whose defaults are filled in.
func (c Config) validate() error {
	var errs []error
	bad := func(field, format string, args ...any) {
		errs = append(errs, fmt.Errorf("cluster.Config.%s: %s", field,
			fmt.Sprintf(format, args...)))
	}
	if c.Name == "" {
		bad("Name", "is empty; give every node a name of its own, such as \"c01\"")
	}
	if len(c.Name) > maxName {
		bad("Name", "has %d bytes; use at most %d", len(c.Name), maxName)
	}
	for _, r := range c.Name {
		if !unicode.IsGraphic(r) || unicode.IsSpace(r) {
			bad("Name", "%q contains a space or an unprintable character; use letters, digits, '-', '.', '_'", c.Name)
			break
		}
	}
	bindIP, err := netip.ParseAddr(c.BindIP)
	if err != nil {
		bad("BindIP", "%q is not an IP address", c.BindIP)
	}
	if c.AdvertiseIP == "" && err == nil && bindIP.IsUnspecified() {
		bad("AdvertiseIP", "must be set, because BindIP is %s: use the address at which other nodes reach this one", c.BindIP)
	}
	if a, err := netip.ParseAddr(c.AdvertiseIP); c.AdvertiseIP != "" && (err != nil ||
		a.IsUnspecified()) {
		bad("AdvertiseIP", "%q is not an IP address that others can reach", c.AdvertiseIP)
	}
	c.validateDisposable(bad)
	c.validatePorts(bad)
	c.validateReachable(bad)
	for _, gossips := range []struct {
		field string
		set   bool
	}{
		{"Join", len(c.Join) > 0},
		{"Resolver", c.Resolver != nil},
		{"GossipKeys", len(c.GossipKeys) > 0},
	} {
		if gossips.set && c.Discovery != nil {
			bad(gossips.field, "is for gossip, which Discovery replaces: set only one of them")
		}
	}
	if d, ok := c.Discovery.(interface{ Validate() error }); ok {
		if err := d.Validate(); err != nil {
			bad("Discovery", "%v", err)
		}
	}
	for _, addr := range c.Join {
		host, port, err := net.SplitHostPort(addr)
		if n, perr := strconv.ParseUint(port, 10,
			16); err != nil || host == "" || perr != nil || n == 0 {
			bad("Join", "%q is not the gossip address (host:port) of another node", addr)
		}
	}
	for _, d := range []struct {
		field string
		d     time.Duration
	}{
		{"LeaseDuration", c.LeaseDuration},
		{"HeartbeatTimeout", c.HeartbeatTimeout},
		{"ElectionTimeout", c.ElectionTimeout},
		{"RemoveLostAfter", c.RemoveLostAfter},
	} {
		if d.d < 50*time.Millisecond && (d.d >= 0 || d.field != "RemoveLostAfter") {
			bad(d.field, "%s is too short; use at least 50ms", d.d)
		}
	}
	if c.ElectionTimeout < c.HeartbeatTimeout {
		bad("ElectionTimeout", "%s is shorter than HeartbeatTimeout, %s; make it at least as long",
			c.ElectionTimeout, c.HeartbeatTimeout)
	}
	if c.ExpectNodes < 0 {
		bad("ExpectNodes", "%d is negative; use how many nodes are started at first, such as 3",
			c.ExpectNodes)
	}
	if c.ExpectNodes > 0 && c.Bootstrap {
		bad("ExpectNodes", "is set, and Bootstrap, too; use one of them")
	}
	if c.Voters < 0 {
		bad("Voters", "%d is negative; use an odd number such as 3 or 5, or 0 for %d", c.Voters,
			DefaultVoters)
	}
	if c.Witness && c.Voters > 0 && c.Voters < 3 {
		bad("Voters", "is %d, which leaves no vote for a witness; use 3 or more", c.Voters)
	}
	for _, reserved := range []string{
		AttributePeer, attributeRaft, attributeLevels,
		shoal.AttributeRun, shoal.AttributeSessions,
	} {
		if _, ok := c.Attributes[reserved]; ok {
			bad("Attributes", "the name %q is taken; choose another", reserved)
		}
	}
	c.validateSecurity(bad)
	if err := gossip.CheckMeta(c.largestNode()); err != nil {
		bad("Attributes", "%v; shorten them", err)
	}
	return errors.Join(errs...)
}

// validateReachable returns an error if Join names other machines, but those cannot reach this
// node.
func (c Config) validateReachable(bad func(field, format string, args ...any)) {
	if _, own := c.Network.(network.Real); !own {
		return // the addresses of another Network may have another meaning
	}
	announced := cmp.Or(c.AdvertiseIP, c.BindIP)
	ip, err := netip.ParseAddr(announced)
	if err != nil || !ip.IsLoopback() {
		return
	}
	for _, addr := range c.Join {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			continue
		}
		if other, err := netip.ParseAddr(host); err == nil && !other.IsLoopback() {
			bad("BindIP", "is %s, which other machines cannot reach, and Join has the address of another machine, %s: set BindIP to an address of this machine in the same network,"+
				" or to 0.0.0.0 with AdvertiseIP", announced, host)
			return
		}
	}
}

func (c Config) validatePorts(bad func(field, format string, args ...any)) {
	ports := []struct {
		field string
		port  int
	}{{"GossipPort", c.GossipPort}, {"PeerPort", c.PeerPort}, {"RaftPort", c.RaftPort}}
	if c.RaftOverGRPC {
		ports = ports[:2]
	}
	used := make(map[int]string)
	for _, p := range ports {
		if p.port < AnyPort || p.port > 65535 {
			bad(p.field, "%d is not a port; use 1 to 65535, or AnyPort, or 0 for the default, which follows GossipPort", p.port)
		}
		if other := used[p.port]; p.port != AnyPort && other != "" {
			bad(p.field, "%d is also %s; give each a port of its own", p.port, other)
		}
		used[p.port] = p.field
	}
	for _, p := range []struct {
		field string
		port  int
	}{
		{"AdvertiseGossipPort", c.AdvertiseGossipPort},
		{"AdvertiseRaftPort", c.AdvertiseRaftPort},
		{"AdvertisePeerPort", c.AdvertisePeerPort},
	} {
		if p.port < 0 || p.port > 65535 {
			bad(p.field, "%d is not a port; use 1 to 65535, or 0 for the port that the node listens on", p.port)
		}
	}
}

// portError returns the error for a port of Config on which the node cannot listen.
func portError(log *slog.Logger, field string, err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("%w; %s", err,
			setting.Sprintf(log, "if several nodes run on this machine, give each its own {GossipPort}"))
	}
	return fmt.Errorf("cluster.Config.%s: %w", field, err)
}
