package program

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/listen/certs"
	"github.com/shoalmq/shoal/listen/proxyproto"
	"github.com/shoalmq/shoal/listen/quic"
)

// listeners has the listeners for clients, and their certificates. Its methods must not be called
// concurrently, except the TLS configuration that config returns.
type listeners struct {
	sockets   systemdSockets
	opened    map[string]opened // the open listeners, by place.id
	websocket listen.WebSocketOptions
	certs     map[string]loaded // by filesOf
	// announce is told the URL of each listener that the broker does not open itself.
	announce func(addr net.Addr, url string)
	// watch starts a goroutine that reloads changed certificates until ctx ends. It is nil until
	// watchAll is called.
	watch func(ctx context.Context, c *certs.Certificates)

	mu     sync.Mutex              // guards byAddr
	byAddr map[binding]*tls.Config // for the TLS listeners that the broker opens itself
}

// loaded has certificates, and the function that stops watching their files.
type loaded struct {
	*certs.Certificates
	config *tls.Config
	stop   context.CancelFunc // nil if the files are not watched yet
}

// opened is an open listener.
type opened struct {
	place
	addr net.Addr
	name string // by which the broker knows it
}

// listening has the methods of shoal.Broker that listeners uses.
type listening interface {
	Listen(ctx context.Context, url string) (net.Addr, error)
	ServeListener(l net.Listener) error
	CloseListener(addr net.Addr) error
}

// newListeners reads the certificates of all listeners. It does not open any listener.
func newListeners(l *config.Loaded, sockets systemdSockets, announce func(net.Addr, string),
) (*listeners, error) {
	ls := &listeners{
		sockets: sockets, announce: announce, opened: make(map[string]opened),
		certs: make(map[string]loaded), byAddr: make(map[binding]*tls.Config),
	}
	proxies, err := ipnet.ParseSet(l.MQTT.WSProxies)
	if err != nil {
		return nil, config.Usagef("%s: %v", l.GivenBy("mqtt.ws-trusted-proxies"), err)
	}
	ls.websocket = listen.WebSocketOptions{Origins: l.MQTT.WSOrigins, Proxies: proxies}
	all, err := places(l, sockets.exist())
	if err != nil {
		return nil, err
	}
	for _, p := range all {
		if p.tls.ServerCert == "" {
			continue
		}
		if _, err := ls.load(p.tls); err != nil {
			return nil, err
		}
	}
	return ls, nil
}

// load reads certificates. Listeners with the same settings share them.
func (ls *listeners) load(t config.TLS) (*tls.Config, error) {
	key := filesOf(t)
	if c, ok := ls.certs[key]; ok {
		return c.config, nil
	}
	minVersion, maxVersion, suites := t.Handshake()
	c, err := certs.Load(certs.Files{
		Cert: t.ServerCert, Key: t.ServerKey, Others: t.SNICerts, ClientCA: t.CACert, CRLs: t.CRLs,
		OCSP: t.OCSP, MinVersion: minVersion, MaxVersion: maxVersion, CipherSuites: suites,
		OptionalClientCert: t.CertOptional,
	})
	if err != nil {
		return nil, err
	}
	conf := certs.LimitRecords(c.Config(), t.RecordSize)
	ls.certs[key] = ls.watched(loaded{Certificates: c, config: conf})
	return conf, nil
}

func filesOf(t config.TLS) string {
	t.ZeroRTT = false
	return fmt.Sprintf("%+v", t)
}

func (ls *listeners) watched(c loaded) loaded {
	if ls.watch != nil {
		ctx, cancel := context.WithCancel(context.Background())
		ls.watch(ctx, c.Certificates)
		c.stop = cancel
	}
	return c
}

// watchAll calls fn for all certificates, and for those that are loaded later. The context of a
// call ends when the certificates are no longer used.
func (ls *listeners) watchAll(fn func(ctx context.Context, c *certs.Certificates)) {
	ls.watch = fn
	for key, c := range ls.certs {
		ls.certs[key] = ls.watched(c)
	}
}

// forget removes the certificates for whose files unused returns true, and stops watching them.
func (ls *listeners) forget(unused func(files string) bool) {
	for key, c := range ls.certs {
		if !unused(key) {
			continue
		}
		delete(ls.certs, key)
		if c.stop != nil {
			c.stop()
		}
	}
}

// openAll opens all listeners in the configuration. The broker must have started.
func (ls *listeners) openAll(ctx context.Context, b listening, l *config.Loaded,
	log *slog.Logger,
) error {
	all, err := places(l, ls.sockets.exist())
	if err != nil {
		return err
	}
	for _, p := range all {
		switch err := ls.open(ctx, b, p, log); {
		case err != nil && p.optional && errors.Is(err, syscall.EADDRINUSE):
			log.Warn("no WebSocket listener, because another program uses its default address; "+
				"-ws sets another", "listener", p.url)
		case err != nil:
			return fmt.Errorf("%s: %w", p.givenBy, err)
		}
	}
	return nil
}

func (ls *listeners) open(ctx context.Context, b listening, p place, log *slog.Logger) error {
	var l *listen.Managed
	var err error
	switch {
	case p.isQUIC():
		l, err = ls.quic(p, log)
	case p.proxies != "", ls.sockets.of(p) != nil:
		l, err = ls.stream(ctx, p)
	default:
		return ls.openPlain(ctx, b, p)
	}
	if err == nil {
		ls.announce(l.Addr(), p.url)
		err = b.ServeListener(l)
	}
	if err == nil {
		ls.opened[p.id()] = opened{p, l.Addr(), l.Addr().String()}
	}
	return err
}

// openPlain opens a listener that the broker supports itself.
func (ls *listeners) openPlain(ctx context.Context, b listening, p place) error {
	if scheme, host := p.parse(); scheme == "tls" || scheme == "wss" {
		c, err := ls.load(p.tls)
		if err != nil {
			return err
		}
		ls.mu.Lock()
		ls.byAddr[bindingOf(p.port().Network, host)] = c
		ls.mu.Unlock()
	}
	addr, err := b.Listen(ctx, p.url)
	if err == nil {
		ls.opened[p.id()] = opened{p, addr, p.url}
	}
	return err
}

// config returns the TLS configuration for the listeners that the broker opens itself. It selects
// the certificates by the local address of the connection.
func (ls *listeners) config() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			if c := ls.find(h.Conn.LocalAddr().String()); c != nil {
				return c.GetConfigForClient(h)
			}
			return nil, errors.New("no certificate for this address")
		},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return nil, errors.New("no certificate") // not called, because of GetConfigForClient
		},
	}
}

// find returns the configuration of the listener with a local address, or else of one with its port
// and its family.
func (ls *listeners) find(local string) *tls.Config {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	at := bindingOf("tcp", local)
	if c := ls.byAddr[at]; c != nil {
		return c
	}
	var found *tls.Config
	for b, c := range ls.byAddr {
		if b.port == at.port && (b.v4 && at.v4 || b.v6 && at.v6) && (found == nil || b.host == "") {
			found = c
		}
	}
	return found
}

func (ls *listeners) quic(p place, log *slog.Logger) (*listen.Managed, error) {
	_, host := p.parse()
	var conf *tls.Config
	if p.tls.ServerCert == "" {
		var err error
		conf, err = certs.SelfSigned()
		if err != nil {
			return nil, err
		}
		log.Warn("QUIC uses a generated certificate for localhost, which clients do not trust; "+
			"set a certificate in mqtt.tls", "address", host)
	} else {
		var err error
		conf, err = ls.load(p.tls)
		if err != nil {
			return nil, err
		}
	}
	// It has no Reopen, because closing it would end the connections of its clients.
	l, err := quic.Listen(host, conf, quic.Options{ZeroRTT: p.tls.ZeroRTT})
	return &listen.Managed{Listener: l, URL: p.url, TLS: conf}, err
}

// stream opens a listener on a socket of systemd, or one for proxies that use the PROXY protocol.
func (ls *listeners) stream(ctx context.Context, p place) (*listen.Managed, error) {
	endpoint, err := listen.Parse(p.url)
	if err != nil {
		return nil, err
	}
	var conf *tls.Config
	if endpoint.TLS {
		conf, err = ls.load(p.tls)
		if err != nil {
			return nil, err
		}
	}
	endpoint.Options = ls.websocket
	socket := ls.sockets.of(p)
	open := func(ctx context.Context) (l net.Listener, err error) {
		if socket != nil {
			l, err = duplicate(socket)
		} else {
			l, err = new(net.ListenConfig).Listen(ctx, endpoint.Network, endpoint.Address)
		}
		if err == nil && p.proxies != "" {
			l, err = behindProxies(l, p.proxies)
		}
		if err != nil {
			return nil, err
		}
		endpoint = endpoint.BoundTo(l.Addr())
		return endpoint.Over(l, conf), nil
	}
	l, err := open(ctx)
	managed := &listen.Managed{Listener: l, URL: p.url, TLS: conf}
	// A drain must not close a socket of systemd. That would stay open there, and clients would
	// wait in its queue instead of trying another node.
	if socket == nil {
		managed.Reopen = open
	}
	return managed, err
}

// behindProxies makes l read the PROXY protocol. If it returns an error, it has closed l.
func behindProxies(l net.Listener, proxies string) (net.Listener, error) {
	proxied, err := proxyproto.New(l, strings.Split(proxies, ","))
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return proxied, nil
}
