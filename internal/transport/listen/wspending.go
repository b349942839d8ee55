package listen

import (
	"net"
	"net/http"
	"sync"
	"time"
)

// young limits the number of connections that an HTTP server has not upgraded yet, and the time of
// each.
type young struct {
	options WebSocketOptions

	mu      sync.Mutex
	ends    map[net.Conn]*time.Timer
	hosts   map[string]int
	stopped bool
}

func (y *young) init(o WebSocketOptions) {
	if o.Young <= 0 {
		o.Young = 1024
	}
	if o.YoungPerHost <= 0 {
		o.YoungPerHost = o.Young
	}
	y.options = o
	y.ends = make(map[net.Conn]*time.Timer)
	y.hosts = make(map[string]int)
}

// note is the ConnState function of the server.
func (y *young) note(c net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		if !y.add(c) {
			_ = c.Close()
		}
	case http.StateHijacked, http.StateClosed:
		y.remove(c)
	}
}

func (y *young) add(c net.Conn) bool {
	host := y.hostOf(c)
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.stopped || len(y.ends) >= y.options.Young || (host != "" &&
		y.hosts[host] >= y.options.YoungPerHost) {
		return false
	}
	y.hosts[host]++
	y.ends[c] = time.AfterFunc(y.options.Timeout, func() { _ = c.Close() })
	return true
}

func (y *young) remove(c net.Conn) {
	host := y.hostOf(c)
	y.mu.Lock()
	defer y.mu.Unlock()
	timer := y.ends[c]
	if timer == nil {
		return
	}
	timer.Stop()
	delete(y.ends, c)
	y.hosts[host]--
	if y.hosts[host] == 0 {
		delete(y.hosts, host)
	}
}

// stop stops all timers when the server ends.
func (y *young) stop() {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.stopped = true
	for _, timer := range y.ends {
		timer.Stop()
	}
}

// hostOf returns the address of a client without its port. It returns "" if there is none, or if it
// is that of a trusted proxy.
func (y *young) hostOf(c net.Conn) string {
	a, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok || y.options.Proxies.Trust(a.AddrPort().Addr()) {
		return ""
	}
	return a.IP.String()
}
