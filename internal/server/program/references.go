package program

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/ipnet"
)

// A client that is sent to another node gets the address of a listener that treats it as its own
// does. So each node announces the addresses of its listeners in attributes, by their kinds.

const (
	// referencePrefix starts the names of these attributes.
	referencePrefix = "@"
	// maxReferenceBytes limits them all, since they travel in gossip packets.
	maxReferenceBytes = 160
)

// references has the Server References of a node.
type references struct {
	node      string // the ServerReference of the node
	listeners []listenerReference
}

// listenerReference is the Server Reference of a listener.
type listenerReference struct {
	place
	kind    string // the name of its attribute
	address string // "" if it is not known
}

// references returns the Server References of the listeners with which the program has started.
func (a *App) references() *references {
	all, _ := places(a.Loaded, a.sockets.exist()) // prepare has checked them
	all = slices.DeleteFunc(all, func(p place) bool { return p.portNumber() == "" })
	r := &references{node: a.serverReference()}
	seen := make(map[string]int)
	for _, p := range all {
		kind := p.kind()
		seen[kind]++
		sum := sha256.Sum256(fmt.Append(nil, kind, seen[kind]))
		r.listeners = append(r.listeners, listenerReference{
			place: p, kind: fmt.Sprintf("%s%x", referencePrefix, sum[:3]),
		})
	}
	if given := a.Cluster.ServerReference; given != "" {
		r.deriveFrom(given)
	}
	isOnOneMachine := ipnet.IsLoopback(a.Cluster.BindAddr)
	for i := range r.listeners {
		l := &r.listeners[i]
		_, host := l.parse()
		own := serverReference(host)
		if own == "" && l.entry.IsLocalOnly && isOnOneMachine {
			own = net.JoinHostPort(Loopback, l.portNumber())
		}
		if ipnet.IsLoopback(own) && r.node != "" && !ipnet.IsLoopback(r.node) ||
			l.portNumber() == "0" {
			own = "" // clients of other nodes cannot use it
		}
		l.address = cmp.Or(l.reference, l.address, own)
	}
	for _, l := range r.listeners {
		r.node = cmp.Or(r.node, l.address)
	}
	return r
}

// deriveFrom gives cluster.server-reference to the listener with its port, and its host to the
// others at the same address. If no listener has the port, the ports are mapped on the way. It then
// stands for the first listener of TCP or TLS, and says nothing about the others.
func (r *references) deriveFrom(given string) {
	host, port, _ := net.SplitHostPort(given)
	main := slices.IndexFunc(r.listeners, func(l listenerReference) bool {
		return l.portNumber() == port
	})
	if main < 0 {
		first := slices.IndexFunc(r.listeners, func(l listenerReference) bool {
			scheme, _ := l.parse()
			return scheme == "tcp" || scheme == "tls"
		})
		if len(r.listeners) > 0 {
			r.listeners[max(first, 0)].address = given
		}
		return
	}
	for i := range r.listeners {
		l := &r.listeners[i]
		_, bound := l.parse()
		if serverReference(bound) == "" || l.hostName() == r.listeners[main].hostName() {
			l.address = net.JoinHostPort(host, l.portNumber())
		}
	}
}

// announce adds the addresses of the listeners to the attributes of the node, as far as they fit.
// It leaves out a host that is the same as that of the node.
func (r *references) announce(attributes map[string]string) map[string]string {
	host, _, err := net.SplitHostPort(r.node)
	size := 0
	for _, l := range r.listeners {
		value := l.address
		if h, port, _ := net.SplitHostPort(value); err == nil && h == host {
			value = ":" + port
		}
		if value != "" && size+len(l.kind)+len(value) <= maxReferenceBytes {
			attributes[l.kind] = value
			size += len(l.kind) + len(value)
		}
	}
	return attributes
}

// of is the argument of shoal.WithServerReferences.
func (r *references) of(listener string, other shoal.Node) string {
	l := r.find(listener)
	if l == nil {
		if len(r.listeners) == 0 { // systemd has opened the only sockets
			return other.ServerReference
		}
		return ""
	}
	value := other.Attributes[l.kind]
	if port, short := strings.CutPrefix(value, ":"); short {
		host, _, _ := net.SplitHostPort(other.ServerReference)
		return net.JoinHostPort(host, port)
	}
	for name := range other.Attributes {
		if strings.HasPrefix(name, referencePrefix) {
			return value
		}
	}
	// A node that announces no listener, such as a Go program, has only its main one.
	isMain := l.address == r.node && (r.node != "" || l == &r.listeners[0])
	if isMain {
		return other.ServerReference
	}
	return ""
}

// find returns the listener with a name, or nil. Those of QUIC and of proxies have their bound
// address as their name.
func (r *references) find(name string) (found *listenerReference) {
	_, port, _ := net.SplitHostPort(name)
	for i := range r.listeners {
		l := &r.listeners[i]
		if l.url != name && (l.portNumber() != port || !l.isQUIC() && l.proxies == "") {
			continue
		}
		if found != nil {
			return nil
		}
		found = l
	}
	return found
}

// kind returns what a client notices of a listener, except its address.
func (p place) kind() string {
	u, _ := url.Parse(p.url) // places has parsed it
	kind := fmt.Sprintf("%s %q %t %t %q %q %t ", u.Scheme, u.Path,
		p.tls.CACert != "" && u.Scheme != "tcp" && u.Scheme != "ws", p.proxies != "",
		p.entry.Sources, p.entry.MountPoint, p.entry.UserAsClientID)
	if p.entry.Tenant != "" {
		kind += fmt.Sprintf("%q ", p.entry.Tenant)
	}
	return kind
}

func (p place) hostName() string {
	_, address := p.parse()
	host, _, _ := net.SplitHostPort(address)
	return host
}

// portNumber returns "" for a Unix socket.
func (p place) portNumber() string {
	_, address := p.parse()
	_, port, _ := net.SplitHostPort(address)
	return port
}
