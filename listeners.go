package shoal

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/lifecycle"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

// WithListen adds addresses to listen on:
//
//	tcp://host:port
//	tls://host:port
//	ws://host:port/path
//	wss://host:port/path
//	unix:///path
//
// An empty host means all interfaces, and so do 0.0.0.0 and [::], with both versions of IP unless
// the URL ends in ?only=ipv4 or ?only=ipv6. With port 0 the system chooses a free port;
// [Broker.Addrs] returns it. A WebSocket listener without a path serves /mqtt and /; one with the
// path / accepts clients on every path. tls and wss need [WithTLSConfig] or [WithListenTLS].
func WithListen(urls ...string) Option {
	return func(c *config) { c.listen = append(c.listen, urls...) }
}

// WithListener adds a listener that the application has made. Its connections must carry MQTT and
// nothing else, and must support deadlines. The broker closes the listener.
//
//   - With TLS, [Credentials] contains the TLS state if the connection is a *tls.Conn, or has a
//     method ConnectionState that returns a [tls.ConnectionState] or a pointer to one. A type
//     that wraps the connection should therefore embed *tls.Conn and not [net.Conn].
//   - If the NextProtos of the TLS configuration are set, they must contain "mqtt". Otherwise
//     clients that request this protocol through ALPN cannot connect.
//   - If the connection has the method CloseWrite, as TCP and TLS connections do, the broker
//     calls it before Close, and reads for up to a second. Without it, a client that is still
//     sending may lose the last packet, which says why the connection ends.
//   - For a client with a Keep Alive, the broker calls SetKeepAlive(false) on the connection, or on
//     the one that its method NetConn returns; see [WithTransportKeepAlive]. If a wrapper has
//     neither method, listen with a [net.ListenConfig] whose KeepAlive is negative.
func WithListener(l net.Listener) Option {
	return func(c *config) { c.listeners = append(c.listeners, l) }
}

// WithTLSConfig sets the TLS configuration of tls and wss listeners. Set its ClientAuth to request
// client certificates. An HTTP server of the application may use the same configuration: the broker
// sets the protocols that it offers through ALPN itself, "mqtt" on tls listeners and "http/1.1" on
// wss listeners.
func WithTLSConfig(t *tls.Config) Option { return func(c *config) { c.tls = t } }

// WithListenTLS is [WithListen] for tls and wss listeners with a TLS configuration of their
// own. For example, one listener can require client certificates while another does not.
func WithListenTLS(t *tls.Config, urls ...string) Option {
	return func(c *config) {
		c.listen = append(c.listen, urls...)
		if c.tlsOf == nil {
			c.tlsOf = make(map[string]*tls.Config)
		}
		for _, url := range urls {
			c.tlsOf[url] = t
		}
	}
}

// Listen adds a listener while the broker runs. url has the same format as in [WithListen], and is
// the name of the listener in [Credentials] and [ClientInfo]. Listen returns the address of the
// listener. It affects only this node.
func (b *Broker) Listen(ctx context.Context, url string) (net.Addr, error) {
	if err := b.refuseOnWitness(); err != nil {
		return nil, err
	}
	e, err := partsOf(b).cfg.endpoint(url)
	if err != nil {
		return nil, errs.Invalidf("shoal: Listen %q: %w", url, err)
	}
	return partsOf(b).engine.Listeners().Listen(ctx, e)
}

// ServeListener accepts connections from a listener that the application has created, like
// [WithListener], but while the broker runs. It returns at once. The broker closes l, even if
// ServeListener returns an error. It affects only this node.
func (b *Broker) ServeListener(l net.Listener) error {
	if l == nil {
		return errs.Invalidf("shoal: ServeListener: the listener is nil")
	}
	if err := b.refuseOnWitness(); err != nil {
		return errors.Join(err, l.Close())
	}
	return partsOf(b).engine.Listeners().Add(l)
}

// CloseListener closes the listener with the given address, which must be one of [Broker.Addrs].
// Connections that it has accepted stay open. It affects only this node.
//
//go:noinline
func (b *Broker) CloseListener(addr net.Addr) error {
	if addr == nil {
		return errs.Invalidf("shoal: CloseListener: the address is nil; pass one of Broker.Addrs")
	}
	return partsOf(b).engine.Listeners().Remove(addr)
}

// ServeConn serves an MQTT connection that the application has accepted. It returns at once. The
// broker closes the connection, even if ServeConn returns an error. In limits and durabilities, the
// listener has the name "served-conn". It affects only this node.
//
//go:noinline
func (b *Broker) ServeConn(nc net.Conn) error {
	if nc == nil {
		return errs.Invalidf("shoal: ServeConn: the connection is nil")
	}
	return partsOf(b).engine.ServeConn(nc)
}

// Addrs returns the addresses of the listeners: those of [WithListen] first, then those of
// [WithListener], then those that were added while the broker runs. It affects only this node.
//
//go:noinline
func (b *Broker) Addrs() []net.Addr {
	return partsOf(b).engine.Listeners().Addrs()
}

// webSocketHandler is the listener's name for connections of Broker.WebSocketHandler.
const webSocketHandler = "websocket-handler"

// WithWebSocketOrigins lists the web pages that may connect by WebSocket, by the Origin header that
// browsers send. Pages from the same host are always allowed, as are clients that are not browsers.
// Each pattern has the syntax of path.Match, for the host of the page ("*.example.org") or for its
// scheme and host ("https://app.example.org"). If the page has another port than 80 or 443, the
// pattern needs it as well ("*.example.org:8443").
//
// The pattern "null" admits a local HTML file, and "file://" one in a web view. Any site can send
// the origin null from a sandboxed frame, so list it only if clients must log in, or for a test.
//
// By default, [Broker.WebSocketHandler] allows no further page, and the broker's own listeners
// allow all pages. But on a listener with a loopback address, a page from another site needs a
// login unless it is listed. Otherwise each site that you visit could use your broker.
func WithWebSocketOrigins(patterns ...string) Option {
	return func(c *config) { c.origins = append(c.origins, patterns...) }
}

// WithTrustedProxies sets the addresses of the HTTP proxies in front of WebSocket listeners and
// of [Broker.WebSocketHandler]: single addresses such as "192.0.2.1", or networks such as
// "10.0.0.0/8". For connections from these proxies, the broker takes the client's address from
// the header X-Forwarded-For. That address is then used as RemoteAddr, and for bans and limits.
// The broker ignores the header in all other connections.
//
// Each proxy must set that header, or append to it. A proxy that sets only X-Real-IP passes the
// client's own X-Forwarded-For on, and the client can then choose its address.
//
// For proxies that use the PROXY protocol, see package listen/proxyproto.
func WithTrustedProxies(addresses ...string) Option {
	return func(c *config) { c.proxies = append(c.proxies, addresses...) }
}

// WebSocketHandler returns a handler that accepts MQTT over WebSocket connections on an HTTP server
// of the application, under any path. The application may call it before Start. While the broker
// does not run, the handler responds with status 503. It affects only this node.
//
//   - A web page of another origin gets status 403 unless [WithWebSocketOrigins] lists it, because
//     the browser would add the cookies of your service. A proxy must pass on the header Host, or
//     set X-Forwarded-Host.
//   - The connection must use HTTP/1.1, because HTTP/2 connections cannot be upgraded.
//   - The handler returns when the connection ends. http.Server.Shutdown does not wait for
//     upgraded connections; [Broker.Shutdown] closes them.
//   - The server should have a ReadHeaderTimeout, and is responsible for limiting connections
//     that have not been upgraded yet. After the upgrade, Limits.ConnectTimeout applies.
//   - In limits and durabilities, the listener has the name "websocket-handler".
func (b *Broker) WebSocketHandler() http.Handler {
	upgrade := listen.Upgrade(partsOf(b).cfg.webSocketOptions(), func(c net.Conn) bool {
		if partsOf(b).engine.Running() != nil {
			return false
		}
		partsOf(b).engine.Serve(c, webSocketHandler)
		return true
	}, partsOf(b).engine.HandshakeFailed)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if partsOf(b).engine.Running() != nil {
			http.Error(w, "the broker does not run", http.StatusServiceUnavailable)
			return
		}
		upgrade.ServeHTTP(w, r)
	})
}

// webSocketOptions returns the options of the broker's own WebSocket listeners. The limits before
// the upgrade are those before the CONNECT.
func (c *config) webSocketOptions() listen.WebSocketOptions {
	limits := c.limits.toEngine()
	limits.SetDefaults()
	proxies, _ := ipnet.ParseSet(c.proxies) // validate has checked it
	return listen.WebSocketOptions{
		Origins: c.origins, Proxies: proxies,
		Timeout: limits.ConnectTimeout, MaxPending: c.connLimits.Broker.Open,
		MaxPendingPerHost: c.connLimits.Address.Open,
	}
}

// tlsFor returns the TLS configuration of a listener.
func (c *config) tlsFor(url string) *tls.Config {
	if t := c.tlsOf[url]; t != nil {
		return t
	}
	return c.tls
}

// endpoint parses the URL of a listener.
func (c *config) endpoint(url string) (lifecycle.Endpoint, error) {
	e, err := listen.Parse(url)
	if err == nil && e.TLS && c.tlsFor(url) == nil {
		err = errors.New("it needs WithTLSConfig")
	}
	e.Options = c.webSocketOptions()
	return lifecycle.Endpoint{Endpoint: e, TLSConfig: c.tlsFor(url)}, err
}

// listenerNames returns the names of the listeners in Credentials, ClientInfo and limits.
func (c *config) listenerNames() []string {
	names := append([]string{}, c.listen...)
	for _, l := range c.listeners {
		if l != nil {
			names = append(names, l.Addr().String())
		}
	}
	return append(names, engine.InProcess, webSocketHandler, engine.ServedConn)
}

func knownListener(option, name string, listeners []string) error {
	if slices.Contains(listeners, name) {
		return nil
	}
	return fmt.Errorf("shoal: %s: Listeners names %q, which is not a listener; the listeners are: %s", option,
		name, strings.Join(listeners, ", "))
}

// WithTransportKeepAlive lets TCP and QUIC close the connection of a client that does not answer
// their probes, whatever its Keep Alive is. With the defaults of Go and of package listen/quic,
// that takes 150 s and 60 s. Without this option, they close it only if the Keep Alive is 0, so
// that a device can sleep for as long as it has announced.
func WithTransportKeepAlive() Option {
	return func(c *config) { c.compat.TransportKeepAlive = true }
}

// WithFileReserve sets how many of the file descriptors that the process may open are reserved for
// the broker itself, so that stores and the links to other nodes always get one. Clients for which
// no other descriptor is free are refused with Server busy (0x89). Everything that the process has
// open counts, also the clients of other brokers.
//
// The default, or 0, is 64 plus an eighth of the limit, and at most 4,096: 192 of 1,024. No reserve
// is more than half of the limit. A negative number turns it off. Windows has no such limit.
func WithFileReserve(n int) Option { return func(c *config) { c.fileReserve = n } }

// Dial connects to the broker without using the network. The application speaks MQTT over the
// connection, like any client. The name of the connection's listener is "inprocess". The client is
// connected to this node.
//
// The connection is also a [sync.Locker]. paho.golang holds that lock while it writes the parts of
// a packet, so that those of another packet do not come between them.
func (b *Broker) Dial(ctx context.Context) (net.Conn, error) {
	if err := b.refuseOnWitness(); err != nil {
		return nil, err
	}
	return partsOf(b).engine.Dial(ctx)
}
