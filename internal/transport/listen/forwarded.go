package listen

import (
	"net"
	"net/http"
	"net/netip"
	"strings"

	"github.com/shoalmq/shoal/internal/base/ipnet"
)

// forwardedFor returns the address of the client that has sent a request over a connection from
// remote. Each proxy appends the address of the previous connection to X-Forwarded-For, and a
// client can write anything before that. So the client is the last address there that is not in
// proxies.
func forwardedFor(proxies ipnet.Set, h http.Header, remote net.Addr) net.Addr {
	if h["X-Forwarded-For"] == nil {
		return remote
	}
	from, err := netip.ParseAddrPort(remote.String())
	if err != nil || !proxies.Contains(from.Addr()) {
		return remote
	}
	hops := strings.Split(strings.Join(h.Values("X-Forwarded-For"), ","), ",")
	for i := len(hops) - 1; i >= 0 && proxies.Contains(from.Addr()); i-- {
		hop, ok := parseHop(hops[i])
		if !ok {
			break // no trusted proxy has written what comes before this
		}
		from = hop
	}
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(from.Addr().Unmap(), from.Port()))
}

// parseHop parses an address in X-Forwarded-For. Some proxies add the port.
func parseHop(s string) (netip.AddrPort, bool) {
	s = strings.TrimSpace(s)
	if a, err := netip.ParseAddr(strings.Trim(s, "[]")); err == nil {
		return netip.AddrPortFrom(a, 0), true
	}
	a, err := netip.ParseAddrPort(s)
	return a, err == nil
}
