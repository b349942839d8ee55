package program

import (
	"fmt"
	"io"
	"net"
	"net/netip"
)

// howToTry writes two commands with which the user can try the broker at an address (host:port).
func howToTry(w io.Writer, address string) {
	host, port := reached(address)
	_, _ = fmt.Fprintf(w, `
Subscribe and publish:

    mosquitto_sub -h %[1]s -p %[2]s -t 'hello/#' -q 1 -v
    mosquitto_pub -h %[1]s -p %[2]s -t hello/shoal -m 'hello' -q 1

Ctrl-C ends it.

`, host, port)
}

// reached returns the host and the port at which a client on this machine reaches a listener with
// the given address.
func reached(address string) (host, port string) {
	host, port, _ = net.SplitHostPort(address)
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		host = Loopback
	}
	return host, port
}
