package program

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/shoalmq/shoal/internal/server/config"
)

// AdvertiseIP returns the IP address at which other nodes reach this one, or "" if that is the
// address on which it listens. If the node listens on all addresses and -advertise is not set, it
// returns the address from which this machine sends packets to the members.
func (a *App) AdvertiseIP(ctx context.Context) (string, error) {
	c := &a.Cluster
	bind, err := netip.ParseAddr(c.BindAddr)
	if err != nil {
		return "", err // does not happen, because config has validated the address
	}
	if c.AdvertiseAddr != "" {
		return resolve(ctx, a.Loaded, c.AdvertiseAddr)
	}
	if !bind.IsUnspecified() {
		return "", nil
	}
	ip, how, err := routeToMembers(ctx, c.Members)
	if err != nil {
		return "", config.Usagef("%s is %s, which means all addresses: %v; set one with -advertise",
			a.GivenBy("cluster.bind-addr"), c.BindAddr, err)
	}
	a.Log.Info("chose the address at which other nodes reach this one; -advertise sets another",
		"address", ip, "because", how)
	return ip, nil
}

func resolve(ctx context.Context, l *config.Loaded, host string) (string, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.String(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	found, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil || len(found) == 0 {
		return "", config.Usagef("%s: %q is neither an IP address nor a known host name: %v",
			l.GivenBy("cluster.advertise-addr"), host, err)
	}
	return found[0], nil
}

// routeToMembers returns the IP address from which this machine sends packets to the members, and
// the reason for this choice. It prefers addresses that are not loopback. It sends no packets.
func routeToMembers(ctx context.Context, members []string) (ip, how string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var d net.Dialer
	loopback := ""
	for _, m := range members {
		conn, err := d.DialContext(ctx, "udp", m)
		if err != nil {
			continue // the host name cannot be resolved yet
		}
		local, _, err := net.SplitHostPort(conn.LocalAddr().String())
		_ = conn.Close() // nothing was sent
		if err != nil {
			continue
		}
		if parsed, err := netip.ParseAddr(local); err == nil && parsed.IsLoopback() {
			loopback = local
			continue
		}
		return local, "this machine uses it to reach " + m, nil
	}
	if loopback != "" && len(members) > 0 {
		return loopback, "all members are on this machine", nil
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return "", "", fmt.Errorf("%w: %w", errNoAddress, err)
	}
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil && p.Addr().IsGlobalUnicast() {
			return p.Addr().String(),
				"it is the first one of this machine, and no member's name could be resolved", nil
		}
	}
	return Loopback, "this machine has no other address", nil
}
