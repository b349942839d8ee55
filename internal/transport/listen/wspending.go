package listen

import (
	"net"
	"net/http"
	"sync"
	"time"
)

// pendingUpgrades limits the number of connections that an HTTP server has not upgraded yet, and
// the time of each.
type pendingUpgrades struct {
	options WebSocketOptions

	mu      sync.Mutex
	ends    map[net.Conn]*time.Timer
	hosts   map[string]int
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
	p.ends = make(map[net.Conn]*time.Timer)
	p.hosts = make(map[string]int)
}

// track is the ConnState function of the server.
func (p *pendingUpgrades) track(c net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		if !p.add(c) {
			_ = c.Close()
		}
	case http.StateHijacked, http.StateClosed:
		p.remove(c)
	}
}

func (p *pendingUpgrades) add(c net.Conn) bool {
	host := p.hostOf(c)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped || len(p.ends) >= p.options.MaxPending || (host != "" &&
		p.hosts[host] >= p.options.MaxPendingPerHost) {
		return false
	}
	p.hosts[host]++
	p.ends[c] = time.AfterFunc(p.options.Timeout, func() { _ = c.Close() })
	return true
}

func (p *pendingUpgrades) remove(c net.Conn) {
	host := p.hostOf(c)
	p.mu.Lock()
	defer p.mu.Unlock()
	timer := p.ends[c]
	if timer == nil {
		return
	}
	timer.Stop()
	delete(p.ends, c)
	p.hosts[host]--
	if p.hosts[host] == 0 {
		delete(p.hosts, host)
	}
}

// stop stops all timers when the server ends.
func (p *pendingUpgrades) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	for _, timer := range p.ends {
		timer.Stop()
	}
}

// hostOf returns the address of a client without its port. It returns "" if there is none, or if it
// is that of a trusted proxy.
func (p *pendingUpgrades) hostOf(c net.Conn) string {
	a, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok || p.options.Proxies.Contains(a.AddrPort().Addr()) {
		return ""
	}
	return a.IP.String()
}
