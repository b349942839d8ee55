package listen

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ipnet"
)

// webSocket is a listener for the WebSocket connections that it upgrades.
type webSocket struct {
	inner   net.Listener
	handler http.Handler
	timeout time.Duration // see WebSocketOptions
	pending pendingUpgrades
	conns   chan net.Conn
	errs    chan error // of inner.Accept
	closed  chan struct{}
	once    sync.Once
	served  sync.WaitGroup
	report  atomic.Pointer[FailureFunc]
}

// WebSocketOptions decide who may upgrade a connection, and limit connections before the upgrade.
type WebSocketOptions struct {
	// Origins restricts which web pages may connect. Each is a pattern of path.Match for the host
	// of a page, or for its scheme and host. Pages from the host to which they connect are always
	// allowed, and so are clients that are no web pages. Without Origins, a listener allows all
	// pages, and Upgrade allows no further page.
	Origins []string
	// Proxies are trusted to report the client's address in X-Forwarded-For. MaxPendingPerHost does
	// not apply to them, because all their clients have the same address before the upgrade.
	Proxies ipnet.Set
	// Timeout is the time limit for the upgrade of a connection. Default 10 s.
	Timeout time.Duration
	// MaxPending is the maximum number of connections that are not upgraded yet, and
	// MaxPendingPerHost that for one address. The default of both is 1,024.
	MaxPending        int
	MaxPendingPerHost int

	servesRoot bool // see Endpoint.HasDefaultPath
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
	w.timeout = o.Timeout
	w.pending.init(o)
	u := upgrader{
		WebSocketOptions: o, allowsAllPages: len(o.Origins) == 0,
		isOnLoopback: ipnet.Of(inner.Addr()).IsLoopback(), serve: w.accepted, failed: w.failed,
	}
	mux := http.NewServeMux()
	upgrade := func(rw http.ResponseWriter, r *http.Request) { u.upgrade(rw, r) }
	mux.HandleFunc(path, upgrade)
	if o.servesRoot {
		mux.HandleFunc("/{$}", upgrade)
	}
	w.handler = w.orTellPath(mux, path)
	w.served.Go(w.acceptAll)
	return w
}

// acceptAll starts an upgrade for each connection. It passes errors to Accept, whose caller decides
// whether and when to try again.
func (w *webSocket) acceptAll() {
	for {
		switch c, err := w.inner.Accept(); {
		case err != nil:
			select {
			case w.errs <- err:
			case <-w.closed:
				return
			}
		case w.pending.add(c):
			w.served.Go(func() { w.serveRequest(c) })
		default:
			_ = c.Close()
		}
	}
}

// orTellPath returns mux with an answer for all other paths, which names that of MQTT.
func (w *webSocket) orTellPath(mux *http.ServeMux, path string) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		// The mux would redirect "//mqtt", and WebSocket clients follow no redirection.
		for strings.Contains(r.URL.Path, "//") {
			r.URL.Path = strings.ReplaceAll(r.URL.Path, "//", "/")
		}
		if _, pattern := mux.Handler(r); pattern != "" {
			mux.ServeHTTP(rw, r)
			return
		}
		http.Error(rw, "MQTT over WebSocket is served at the path "+path, http.StatusNotFound)
		if asksForUpgrade(r) {
			w.failed(WebSocketUpgrade, r.RemoteAddr,
				fmt.Errorf("the listener has the path %s, not %q", path, r.URL.Path))
		}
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

// ReportFailures implements Reporter.
func (w *webSocket) ReportFailures(f FailureFunc) {
	w.report.Store(&f)
	reportFailures(w.inner, f)
}

func (w *webSocket) failed(step, remote string, err error) {
	if f := w.report.Load(); f != nil {
		(*f)(step, remote, err)
	}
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
		err = w.inner.Close()
		w.pending.closeAll()
		w.served.Wait()
	})
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
