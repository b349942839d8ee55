package listen

import (
	"net"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/transport/wire"
)

// Location says where a client is.
type Location byte

// The locations.
const (
	// Remote is another machine. A web page from another site and a client behind an HTTP proxy
	// count as remote.
	Remote Location = iota
	// Local is this machine.
	Local
	// ForeignPage is a web page from another site that has reached a listener on a loopback
	// address, through a browser on this machine.
	ForeignPage
)

// OriginRemedy says how a web page is allowed to connect.
const OriginRemedy = "allow the page with WithWebSocketOrigins (mqtt.ws-origins)"

// Locate returns where the client of a connection is.
//
// A loopback address, a Unix socket and a pipe are local. Other addresses of this machine are not,
// because the port forwarding of a container may give such an address to all clients. Behind the
// PROXY protocol, both the proxy and its client must be local.
func Locate(nc net.Conn) Location {
	if !isLocal(nc.RemoteAddr()) || !isLocal(wire.Under(nc).RemoteAddr()) {
		return Remote
	}
	if ws, ok := nc.(interface{ locationOfRequest() Location }); ok {
		return ws.locationOfRequest()
	}
	return Local
}

func isLocal(a net.Addr) bool {
	return a != nil && (a.Network() == "unix" || a.Network() == "pipe" || ipnet.Of(a).IsLoopback())
}
