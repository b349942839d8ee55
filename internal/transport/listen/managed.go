package listen

import (
	"context"
	"crypto/tls"
	"net"
)

// Managed is a listener that an application of this module has opened itself, with what the broker
// knows of its own listeners. The broker takes the Listener out of it.
type Managed struct {
	net.Listener
	URL string      // may be empty
	TLS *tls.Config // nil without TLS
	// Reopen listens on the same address again, after a drain has closed the listener. It may be
	// nil.
	Reopen func(ctx context.Context) (net.Listener, error)
}

// BoundTo returns the endpoint with the port that the system has chosen for it.
func (e Endpoint) BoundTo(addr net.Addr) Endpoint {
	host, _, err := net.SplitHostPort(e.Address)
	if _, port, bound := net.SplitHostPort(addr.String()); err == nil && bound == nil {
		e.Address = net.JoinHostPort(host, port)
	}
	return e
}
