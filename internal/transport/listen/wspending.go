package listen

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
)

// pendingUpgrades limits the number of connections that are not upgraded yet.
type pendingUpgrades struct {
	options WebSocketOptions

	mu      sync.Mutex
	conns   map[net.Conn]netip.Addr // see hostOf
	hosts   map[netip.Addr]int
	stopped bool
}

func (p *pendingUpgrades) init(o WebSocketOptions) {
	if o.MaxPending <= 0 {
		o.MaxPending = 1024
	}
	if o.MaxPendingPerHost <= 0 {
		o.MaxPendingPerHost = o.MaxPending
	}
	p.options = o
	p.conns = make(map[net.Conn]netip.Addr)
	p.hosts = make(map[netip.Addr]int)
}

// add counts a connection, or returns false if it exceeds a limit.
func (p *pendingUpgrades) add(c net.Conn) bool {
	host := p.hostOf(c)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped || len(p.conns) >= p.options.MaxPending ||
		host.IsValid() && p.hosts[host] >= p.options.MaxPendingPerHost {
		return false
	}
	p.hosts[host]++
	p.conns[c] = host
	return true
}

func (p *pendingUpgrades) remove(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	host := p.conns[c]
	delete(p.conns, c)
	p.hosts[host]--
	if p.hosts[host] == 0 {
		delete(p.hosts, host)
	}
}

// closeAll closes the pending connections, and refuses further ones.
func (p *pendingUpgrades) closeAll() {
	p.mu.Lock()
	p.stopped = true
	conns := slices.Collect(maps.Keys(p.conns))
	p.mu.Unlock()
	for _, c := range conns {
		_ = c.Close()
	}
}

// hostOf returns the address of a client without its port. It is invalid if there is none, or if it
// is that of a trusted proxy.
func (p *pendingUpgrades) hostOf(c net.Conn) netip.Addr {
	a, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok || p.options.Proxies.Contains(a.AddrPort().Addr()) {
		return netip.Addr{}
	}
	return a.AddrPort().Addr().Unmap()
}
