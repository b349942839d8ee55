package listen

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/coder/websocket"
)

// webSocket is a listener for the WebSocket connections that an HTTP server upgrades.
type webSocket struct {
	inner  net.Listener
	server *http.Server
	young  young
	conns  chan net.Conn
	errs   chan error // of inner.Accept
	closed chan struct{}
	once   sync.Once
	served sync.WaitGroup
}

// WebSocketOptions decide who may upgrade a connection, and limit connections before the upgrade.
type WebSocketOptions struct {
	// Origins restricts which web pages may connect. Each is a pattern of path.Match for the host
	// of a page, or for its scheme and host. Pages from the host to which they connect are always
	// allowed, and so are programs, which send no Origin. Without Origins, all pages are allowed.
	Origins []string
	// Proxies are trusted to report the client's address in X-Forwarded-For. YoungPerHost does not
	// apply to them, because all their clients have the same address before the upgrade.
	Proxies Proxies
	// Timeout is the time limit for the upgrade of a connection. Default 10 s.
	Timeout time.Duration
	// Young is the maximum number of connections that are not upgraded yet, and YoungPerHost that
	// for one address. The default of both is 1,024.
	Young        int
	YoungPerHost int
}

// CheckOrigins returns an error if a pattern is invalid, or cannot match the Origin of any page.
func CheckOrigins(patterns []string) error {
	for _, p := range patterns {
		if _, err := path.Match(strings.ToLower(p), "host"); err != nil || p == "" {
			return fmt.Errorf("%q is no pattern of path.Match, such as \"*.example.org\"", p)
		}
		scheme, host, ok := strings.Cut(p, "://")
		if !ok {
			scheme, host = "", p
		}
		if host == "" || strings.Contains(host, "/") {
			return fmt.Errorf("%q has a path or no host, and so matches no page: a page is known by its scheme, host and port, such as \"https://app.example.org\"", p)
		}
		if scheme == "https" && strings.HasSuffix(host, ":443") ||
			scheme == "http" && strings.HasSuffix(host, ":80") {
			return fmt.Errorf("%q matches no page, because browsers leave out the default port: remove it", p)
		}
	}
	return nil
}

// WebSocket returns a listener for the WebSocket connections to path that arrive on inner. Closing
// it closes inner.
func WebSocket(inner net.Listener, path string, o WebSocketOptions) net.Listener {
	w := &webSocket{
		inner: inner, conns: make(chan net.Conn), errs: make(chan error),
		closed: make(chan struct{}),
	}
	if o.Timeout <= 0 {
		o.Timeout = 10 * time.Second
	}
	w.young.init(o)
	mux := http.NewServeMux()
	mux.Handle(path, Upgrade(o, w.accepted))
	w.server = &http.Server{
		Handler: orTellPath(mux, path), ReadHeaderTimeout: o.Timeout, MaxHeaderBytes: 16 << 10,
		ConnState: w.young.note,
		ErrorLog:  log.New(io.Discard, "", 0), // the errors are caused by clients
	}
	// No other requests are expected.
	w.server.SetKeepAlivesEnabled(false)
	w.served.Go(func() { _ = w.server.Serve(reporting{inner, w}) }) // ends after Close
	return w
}

// reporting passes the errors of a listener to webSocket.Accept, whose caller decides whether and
// when to try again. An http.Server would end at most of them, without telling anybody.
type reporting struct {
	net.Listener
	w *webSocket
}

// Accept implements net.Listener.
func (r reporting) Accept() (net.Conn, error) {
	for {
		c, err := r.Listener.Accept()
		if err == nil {
			return c, nil
		}
		select {
		case r.w.errs <- err:
		case <-r.w.closed:
			return nil, net.ErrClosed
		}
	}
}

// orTellPath returns mux with an answer for all other paths, which names that of MQTT.
func orTellPath(mux *http.ServeMux, path string) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if _, pattern := mux.Handler(r); pattern == "" {
			http.Error(rw, "MQTT over WebSocket is served at the path "+path, http.StatusNotFound)
			return
		}
		mux.ServeHTTP(rw, r)
	})
}

// accepted passes a connection to Accept. It returns false if the listener is closed.
func (w *webSocket) accepted(c net.Conn) bool {
	select {
	case w.conns <- c:
		return true
	case <-w.closed:
		return false
	}
}

// Upgrade returns a handler that upgrades requests if o allows it, and passes the connections to
// serve. serve must return at once, with false if it refuses the connection. Unless the connection
// is a poll.Conn, the goroutine of the request then reads for it until it ends.
func Upgrade(o WebSocketOptions, serve func(net.Conn) bool) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		h := &hijacked{ResponseWriter: rw}
		c, err := websocket.Accept(h, r, &websocket.AcceptOptions{
			Subprotocols: []string{"mqtt", "mqttv3.1"}, // [MQTT-6.0.0-4]
			// Any origin is allowed, because MQTT has its own authentication and uses no cookies.
			InsecureSkipVerify: len(o.Origins) == 0,
			OriginPatterns:     o.Origins,
			CompressionMode:    websocket.CompressionDisabled,
		})
		if err != nil {
			return // Accept has sent the answer
		}
		// The broker limits the size of packets, which may be in any frames [MQTT-6.0.0-2].
		c.SetReadLimit(-1)
		if p := h.polled; p != nil {
			p.ws, p.tls, p.client = c, r.TLS, o.Proxies.client(r.Header, h.conn.RemoteAddr())
			if !serve(p) {
				_ = c.CloseNow() // the connection is not used yet
			}
			return
		}
		conn := newWSConn(c, h.conn, r.TLS)
		conn.client = o.Proxies.client(r.Header, conn.client)
		if !serve(conn) {
			_ = c.CloseNow() // the connection is not used yet
			return
		}
		conn.receive()
	})
}

// hijacked records the connection of a request.
type hijacked struct {
	http.ResponseWriter
	conn   net.Conn
	polled *polledWS // nil unless conn is a poll.Conn
}

// Hijack implements http.Hijacker.
func (h *hijacked) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c, rw, err := http.NewResponseController(h.ResponseWriter).Hijack()
	h.conn = c
	if below := polledBelow(c); below != nil {
		early, _ := rw.Peek(rw.Reader.Buffered()) // cannot fail
		h.polled, c, rw = newPolledWS(below, early)
	}
	return c, rw, err
}

// Accept implements net.Listener.
func (w *webSocket) Accept() (net.Conn, error) {
	select {
	case c := <-w.conns:
		return c, nil
	case err := <-w.errs:
		return nil, err
	case <-w.closed:
		return nil, net.ErrClosed
	}
}

// Addr implements net.Listener.
func (w *webSocket) Addr() net.Addr { return w.inner.Addr() }

// Close stops accepting. Accepted connections remain open.
func (w *webSocket) Close() error {
	err := net.ErrClosed
	w.once.Do(func() {
		close(w.closed)
		err = w.server.Close() // also closes connections that are not upgraded
		w.served.Wait()
		w.young.stop()
	})
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
