// Package proxyproto supports the PROXY protocol (versions 1 and 2), with which a load balancer in
// front of the broker passes on the addresses of the clients.
//
//	l, err := net.Listen("tcp", ":1883")
//	p, err := proxyproto.New(l, []string{"10.0.0.0/8"})
//	b, err := shoal.New(shoal.WithListener(p), …)
//
// For TLS, use tls.NewListener(p, config) as the listener.
package proxyproto

import (
	"fmt"
	"net"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/shoalmq/shoal/internal/base/ipnet"
)

// headerTimeout is the time in which a trusted proxy must send its header.
const headerTimeout = 5 * time.Second

// New returns a listener that accepts connections from inner. trusted has the addresses or networks
// of the load balancers, such as "10.0.0.0/8", and must not be empty. Connections from there must
// start with a PROXY header, and are closed without one. Other connections are accepted as they
// are; a header in them is not interpreted.
//
// The broker logs a missing or invalid header, unless the application wraps this listener in
// another.
//
// Closing the listener closes inner.
func New(inner net.Listener, trusted []string) (net.Listener, error) {
	networks, err := ipnet.ParseSet(trusted)
	if err != nil {
		return nil, fmt.Errorf("proxyproto: %w", err)
	}
	if len(networks) == 0 {
		return nil, fmt.Errorf("proxyproto: the list of trusted addresses is empty; add the addresses of the proxies")
	}
	return readHeaders(&proxyproto.Listener{
		Listener:          inner,
		ReadHeaderTimeout: headerTimeout,
		ConnPolicy: func(o proxyproto.ConnPolicyOptions) (proxyproto.Policy, error) {
			if networks.Contains(ipnet.Of(o.Upstream)) {
				return proxyproto.REQUIRE, nil
			}
			return proxyproto.SKIP, nil
		},
	}), nil
}
