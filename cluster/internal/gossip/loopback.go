package gossip

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"
)

// A node without data looks for its cluster before it creates a new one. Across a network that
// takes seconds. On loopback no packet is lost or late, so it can be quick: each node sends an
// empty message to the loopback addresses in Join, and to those at which it has seen a node. One
// that gets nothing for a few intervals is not known to any node that runs. A member with an open
// connection gets none, because on loopback that closes as soon as its process ends.

const (
	// announceInterval is the time between these messages.
	announceInterval = 50 * time.Millisecond
	// unknownAfter is the time in which a node would have got at least four of them.
	unknownAfter = 225 * time.Millisecond
)

// announceOnLoopback sends the messages until ctx ends.
func (g *Gossip) announceOnLoopback(ctx context.Context, m *memberlist.Memberlist) {
	own := g.transport.advertise.String()
	seen := make(map[string]time.Time)
	for {
		for _, addr := range g.knownAddresses() {
			parsed, err := netip.ParseAddrPort(addr)
			if err == nil && parsed.Addr().IsLoopback() && addr != own {
				seen[addr] = time.Now()
			}
		}
		var connected []string
		if len(seen) > 0 {
			connected = g.connectedAddresses()
		}
		for addr, at := range seen {
			if !slices.Contains(connected, addr) {
				_ = m.SendToAddress(memberlist.Address{Addr: addr}, nil) // it is repeated anyway
			}
			if time.Since(at) > forgetAfter {
				delete(seen, addr)
			}
		}
		var due <-chan time.Time
		if len(seen) > 0 {
			due = time.After(announceInterval)
		}
		select {
		case <-due:
		case <-g.addressFound:
		case <-ctx.Done():
			return
		}
	}
}

// knownAddresses returns the addresses of the members, and those in Join.
func (g *Gossip) knownAddresses() []string {
	g.foundMu.Lock()
	defer g.foundMu.Unlock()
	addrs := slices.Clone(g.resolved)
	for _, member := range g.found {
		addrs = append(addrs, member.addr)
	}
	return addrs
}

// connectedAddresses returns those of the members to which this node has an open connection.
func (g *Gossip) connectedAddresses() (addrs []string) {
	if g.cfg.IsConnected == nil {
		return nil
	}
	for member, info := range g.memberInfos() {
		end := strings.LastIndexByte(member, '#') // the incarnation follows
		if end >= 0 && g.cfg.IsConnected(member[:end]) {
			addrs = append(addrs, info.addr)
		}
	}
	return addrs
}

// IsUnknown reports whether this node is on loopback, has found no other node, and has got nothing
// from one for unknownAfter.
func (g *Gossip) IsUnknown() bool {
	g.mu.Lock()
	t, running := g.transport, g.members != nil
	g.mu.Unlock()
	return running && t.advertise.Addr().IsLoopback() && !t.contacted.Load() &&
		time.Since(t.startedAt) >= unknownAfter && len(g.memberInfos()) == 1
}
