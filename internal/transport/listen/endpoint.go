package listen

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// Endpoint is a parsed listener URL.
type Endpoint struct {
	URL       string // as given
	Network   string // "tcp", "tcp4", "tcp6" or "unix"
	Address   string
	TLS       bool
	WebSocket bool
	Path      string // of WebSocket, a pattern of http.ServeMux
	// HasDefaultPath says that the URL has no path. The listener then serves "/" beside Path.
	HasDefaultPath bool
	// Options are the options of a WebSocket listener.
	Options WebSocketOptions
	// Wrap is applied to the listening socket, below TLS and WebSocket. It may be nil.
	Wrap func(net.Listener) net.Listener
}

// ErrScheme is the error of Parse for a URL with an unknown scheme.
var ErrScheme = errors.New(`the scheme must be tcp, tls, ws, wss or unix, as in "tcp://127.0.0.1:1883"`)

// Parse parses a listener URL. It does no I/O.
func Parse(raw string) (Endpoint, error) {
	// for example ":1883", for which url.Parse has an unclear error
	if !strings.Contains(raw, "://") {
		return Endpoint{}, ErrScheme
	}
	u, err := url.Parse(raw)
	if err != nil {
		return Endpoint{}, fmt.Errorf("not a URL: %w", err)
	}
	network := map[string]string{"": "tcp", "only=ipv4": "tcp4", "only=ipv6": "tcp6"}[u.RawQuery]
	if network == "" || u.Scheme == "unix" && u.RawQuery != "" || u.Fragment != "" ||
		u.User != nil {
		return Endpoint{}, errors.New("a user, a query or a fragment has no meaning here, except " +
			"?only=ipv4 or ?only=ipv6 behind a port")
	}
	e := Endpoint{URL: raw, Network: network, Address: u.Host}
	switch u.Scheme {
	case "tcp", "mqtt":
	case "tls", "mqtts":
		e.TLS = true
	case "ws", "wss":
		e.TLS = u.Scheme == "wss"
		e.WebSocket = true
		e.Path = u.Path
		if e.Path == "" {
			e.Path = "/mqtt"
			e.HasDefaultPath = true
		}
		if err := checkPath(e.Path); err != nil {
			return Endpoint{}, err
		}
	case "unix":
		e.Network = "unix"
		e.Address = u.Host + u.Path
		if e.Address == "" {
			return Endpoint{}, errors.New(`the path is missing, as in "unix:///run/mqtt.sock"`)
		}
		return e, nil
	default:
		return Endpoint{}, ErrScheme
	}
	_, port, err := net.SplitHostPort(u.Host)
	if err != nil || port == "" {
		return Endpoint{}, fmt.Errorf("the address %q needs a port, as in %q", u.Host,
			u.Scheme+"://127.0.0.1:1883")
	}
	if _, err := strconv.ParseUint(port, 10, 16); err != nil {
		return Endpoint{}, fmt.Errorf("%s is not a port; use 1 to 65535, or 0 for any free port", port)
	}
	if !e.WebSocket && strings.Trim(u.Path, "/") != "" {
		return Endpoint{}, fmt.Errorf("a path (%q) has no meaning here", u.Path)
	}
	return e, nil
}

// checkPath returns an error if http.ServeMux does not accept a path as a pattern, or if no request
// can match it.
func checkPath(path string) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%q is not a path: %v", path, p)
		}
	}()
	http.NewServeMux().Handle(path, http.NotFoundHandler())
	// With a method, ServeMux also refuses paths that it would redirect, such as "//a" and "/a/../b".
	http.NewServeMux().Handle("GET "+path, http.NotFoundHandler())
	return nil
}

// Listen binds the endpoint. tlsConfig is used if the endpoint needs TLS.
func (e Endpoint) Listen(ctx context.Context, tlsConfig *tls.Config) (net.Listener, error) {
	if e.Network == "unix" {
		removeStale(ctx, e.Address)
	}
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, e.Network, e.Address)
	if err != nil {
		return nil, err
	}
	if e.Wrap != nil {
		l = e.Wrap(l)
	}
	return e.Over(l, tlsConfig), nil
}

// Over adds TLS and WebSocket to a listener, as far as the endpoint has them.
func (e Endpoint) Over(l net.Listener, tlsConfig *tls.Config) net.Listener {
	if e.TLS {
		protocol := "mqtt"
		if e.WebSocket {
			protocol = "http/1.1"
		}
		l = &tlsListener{Listener: l, config: withALPN(tlsConfig, protocol), forHTTP: e.WebSocket}
	}
	if e.WebSocket {
		o := e.Options
		o.servesRoot = e.HasDefaultPath
		l = WebSocket(l, e.Path, o)
	}
	return l
}

// removeStale removes the socket file of a process that was killed, if nothing listens on it.
func removeStale(ctx context.Context, path string) {
	if info, err := os.Stat(path); err != nil || info.Mode()&os.ModeSocket == 0 {
		return
	}
	var d net.Dialer
	c, err := d.DialContext(ctx, "unix", path)
	if err == nil {
		_ = c.Close()
		return
	}
	if errors.Is(err, syscall.ECONNREFUSED) {
		_ = os.Remove(path)
	}
}
