package program

import (
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

// place has the settings of a listener for clients.
type place struct {
	key     string // the key in the file, such as mqtt.tcp
	givenBy string // the origin of the setting, for messages
	url     string
	tls     config.TLS
	proxies string // the proxies that use the PROXY protocol, separated by commas
	entry   entry
	// optional says that the address is a default, without which the program can start if another
	// program uses it.
	optional  bool
	reference string // the key server-reference
}

// entry says who may connect to a listener. It can change while the listener is open.
type entry struct {
	Sources        []string // those in force
	IsLocalOnly    bool     // see config.Loaded.IsLocalOnly
	Tenant         string
	MountPoint     string
	UserAsClientID bool
	Connections    int
}

func entryOf(l *config.Loaded, e *config.Listener) entry {
	return entry{
		Sources: l.SourcesOf(e.Sources), IsLocalOnly: l.IsLocalOnly(e.Sources), Tenant: e.Tenant,
		MountPoint: e.MountPoint, UserAsClientID: e.UserAsClientID, Connections: e.Connections,
	}
}

// id identifies the settings. If it changes, the listener must be opened again.
func (p place) id() string { return fmt.Sprint(p.url, p.tls, p.proxies) }

func (p place) parse() (scheme, host string) {
	u, err := url.Parse(p.url)
	if err != nil {
		return "", "" // does not happen, because places has parsed the URL
	}
	return u.Scheme, u.Host
}

func (p place) isQUIC() bool { return strings.HasPrefix(p.url, "quic:") }

// places returns the settings of all listeners in a configuration. inherited says that systemd has
// opened sockets for the program. These replace the listeners with default addresses.
func places(l *config.Loaded, inherited bool) ([]place, error) {
	var all []place
	for _, m := range []struct{ key, value, scheme, path string }{
		{"mqtt.tcp", l.MQTT.TCP, "tcp", ""},
		{"mqtt.ws", l.MQTT.WS, "ws", "/{path...}"}, // any path, as in comqtt
		{"mqtt.quic", l.MQTT.QUIC, "quic", ""},
	} {
		if m.value == "" || inherited && !l.Given(m.key) {
			continue
		}
		scheme := m.scheme
		if l.MQTT.TLS.ServerCert != "" && scheme != "quic" {
			scheme = map[string]string{"tcp": "tls", "ws": "wss"}[scheme]
		}
		all = append(all, place{
			key: m.key, givenBy: l.GivenBy(m.key), tls: l.MQTT.TLS,
			url:      scheme + "://" + m.value + m.path,
			entry:    entryOf(l, &config.Listener{}),
			optional: m.key == "mqtt.ws" && !l.Given(m.key),
		})
	}
	givenBy := make(map[string]string) // by URL
	for _, p := range all {
		givenBy[p.url] = p.givenBy
	}
	for i, e := range l.Listeners {
		p := place{
			key: fmt.Sprintf("listeners[%d]", i), url: e.Address, tls: e.TLS.OrElse(l.MQTT.TLS),
			proxies:   strings.Join(e.TrustedProxies, ","),
			entry:     entryOf(l, &e),
			reference: e.ServerReference,
		}
		p.givenBy = p.key
		if err := shoal.CheckTenant(e.Tenant); e.Tenant != "" && err != nil {
			return nil, config.Usagef("%s: %v", l.GivenBy(p.key+".tenant"), err)
		}
		if err := p.check(); err != nil {
			return nil, err
		}
		// Clients are told apart by the URL of their listener.
		if other, isTaken := givenBy[p.url]; isTaken {
			return nil, config.Usagef("%s and %s are both %s; give each an address of its own",
				other, p.givenBy, p.url)
		}
		givenBy[p.url] = p.givenBy
		all = append(all, p)
	}
	return all, checkSockets(l, all)
}

func (p place) check() error {
	scheme, _, _ := strings.Cut(p.url, "://")
	if p.proxies != "" && (scheme == "quic" || scheme == "unix") {
		return config.Usagef("%s.trusted-proxies: %s does not support the PROXY protocol",
			p.key, scheme)
	}
	if scheme == "quic" {
		return nil
	}
	if _, err := listen.Parse(p.url); err != nil {
		return config.Usagef("%s.address: %v", p.key, err)
	}
	return nil
}

// port returns the socket that must be free for the listener.
func (p place) port() Port {
	if p.isQUIC() {
		_, host := p.parse()
		return Port{Flag: p.givenBy, Address: host, Network: "udp"}
	}
	e, _ := listen.Parse(p.url) // places has parsed it
	return Port{Flag: p.givenBy, Address: e.Address, Network: e.Network}
}

// change opens the listeners that are new in a configuration, and closes those that are no longer
// in it. Clients stay connected. It returns the keys of the listeners that it has changed, and of
// those that need a restart.
func (ls *listeners) change(ctx context.Context, b listening, l *config.Loaded,
	log *slog.Logger,
) (applied, restart []string) {
	wanted, err := places(l, ls.sockets.exist())
	if err != nil {
		log.Error("listeners are not changed", "error", err)
		return nil, nil
	}
	keep, files := make(map[string]bool), make(map[string]bool)
	for _, p := range wanted {
		keep[p.id()] = true
		files[filesOf(p.tls)] = true
	}
	for id, o := range ls.opened {
		switch {
		case keep[id]:
		case o.isQUIC(): // its clients would lose their connections
			restart = append(restart, o.key)
		default:
			if err := b.CloseListener(o.addr); err != nil {
				log.Error("listener not closed", "error", err)
			}
			ls.mu.Lock()
			delete(ls.byAddr, bindingOf(o.port().Network, o.port().Address))
			ls.mu.Unlock()
			delete(ls.opened, id)
			applied = append(applied, o.key)
		}
	}
	for _, p := range wanted {
		if _, open := ls.opened[p.id()]; open {
			continue
		}
		if err := ls.open(ctx, b, p, log); err != nil {
			log.Error("cannot open a listener", "given_by", p.givenBy, "error", err)
			continue
		}
		applied = append(applied, p.key)
	}
	ls.forget(func(f string) bool { return !files[f] })
	return applied, restart
}
