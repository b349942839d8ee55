package listen

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/gobwas/ws"

	"github.com/shoalmq/shoal/internal/transport/poll"
)

// Upgrade returns a handler that upgrades requests if o allows it, and passes the connections to
// serve. serve must return at once, with false if it refuses the connection. The handler returns
// when the connection is closed. failed is told of upgrades that were refused.
func Upgrade(o WebSocketOptions, serve func(net.Conn) bool, failed FailureFunc) http.Handler {
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if c, ok := o.upgrade(rw, r, serve, failed).(*blockingWS); ok {
			<-c.closed
		}
	})
}

// upgrade returns the connection that it has passed to serve, or nil.
func (o *WebSocketOptions) upgrade(rw http.ResponseWriter, r *http.Request,
	serve func(net.Conn) bool, failed FailureFunc,
) net.Conn {
	if !asksForUpgrade(r) {
		rw.Header().Set("Connection", "Upgrade")
		rw.Header().Set("Upgrade", "websocket")
		http.Error(rw, "this is MQTT over WebSocket, and the request has no header Upgrade: websocket; "+
			"a proxy must pass it on", http.StatusUpgradeRequired)
		return nil
	}
	if err := o.checkOrigin(r); err != nil {
		http.Error(rw, err.Error(), http.StatusForbidden)
		failed(WebSocketUpgrade, r.RemoteAddr, err)
		return nil
	}
	if protocol := subprotocol(r); protocol != "" {
		rw.Header().Set("Sec-WebSocket-Protocol", protocol)
	}
	upgrader := ws.HTTPUpgrader{Header: rw.Header(), Timeout: time.Minute}
	nc, buffered, _, err := upgrader.Upgrade(r, rw)
	if err != nil { // the library has sent the answer
		failed(WebSocketUpgrade, r.RemoteAddr, err)
		if nc != nil {
			_ = nc.Close()
		}
		return nil
	}
	u := upgraded{tls: r.TLS, client: forwardedFor(o.Proxies, r.Header, nc.RemoteAddr())}
	if early, _ := buffered.Peek(buffered.Reader.Buffered()); len(early) > 0 { // cannot fail
		u.early = slices.Clone(early)
	}
	var c net.Conn
	switch below := afterHTTP(nc).(type) {
	case poll.Conn:
		below.Wake() // there may be early bytes, also in TLS
		c = &polledWS{layer: layer{Conn: below}, upgraded: u}
	default:
		c = newBlockingWS(below, u)
	}
	if !serve(c) {
		_ = nc.Close()
		return nil
	}
	return c
}

func asksForUpgrade(r *http.Request) bool { return r.Header.Get("Upgrade") != "" }

// subprotocol returns the name of MQTT as the client has offered it, or "" [MQTT-6.0.0-4].
func subprotocol(r *http.Request) string {
	offered := strings.Join(r.Header.Values("Sec-WebSocket-Protocol"), ",")
	for _, known := range []string{"mqtt", "mqttv3.1", "mqttv3.1.1"} {
		for name := range strings.SplitSeq(offered, ",") {
			name = strings.TrimSpace(name)
			if strings.EqualFold(name, known) {
				return name
			}
		}
	}
	return ""
}

// checkOrigin applies Origins. Without them any page may connect, because MQTT has its own
// authentication and uses no cookies.
func (o *WebSocketOptions) checkOrigin(r *http.Request) error {
	origin := r.Header.Get("Origin")
	if len(o.Origins) == 0 || origin == "" {
		return nil
	}
	u, err := url.Parse(origin)
	if err == nil && (strings.EqualFold(u.Host, r.Host) || slices.ContainsFunc(o.Origins,
		func(pattern string) bool { return matchesOrigin(pattern, u) })) {
		return nil
	}
	return fmt.Errorf("the page %q is not among the allowed origins", origin)
}

func matchesOrigin(pattern string, page *url.URL) bool {
	name := page.Host
	if strings.Contains(pattern, "://") {
		name = page.Scheme + "://" + name
	}
	ok, _ := path.Match(strings.ToLower(pattern), strings.ToLower(name)) // see CheckOrigins
	return ok
}
