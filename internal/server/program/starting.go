package program

import (
	"net"
	"net/http"
	"slices"
)

// The info listener opens before the broker reads its data, which may take long. Otherwise a
// liveness probe would end the process, again and again.

// openInfoEarly opens the info listener, unless a listener for clients is configured on the same
// port: that one has priority.
func (a *App) openInfoEarly() {
	_, port, _ := net.SplitHostPort(a.MQTT.HTTP)
	all, err := places(a.Loaded, a.sockets.exist())
	if err == nil && !slices.ContainsFunc(all, func(p place) bool {
		_, address := p.parse()
		_, other, _ := net.SplitHostPort(address)
		return other == port && port != "0"
	}) {
		a.openInfo()
	}
}

// ServeHTTP answers only the probes until the broker has started.
func (i *info) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch h := i.handler.Load(); {
	case h != nil:
		h.ServeHTTP(w, r)
	case r.URL.Path == "/livez":
		_, _ = w.Write([]byte("ok\n")) // an error means that the client is gone
	default:
		w.Header().Set("Retry-After", "1")
		http.Error(w, "the broker is starting, and reads its data", http.StatusServiceUnavailable)
	}
}
