package listen

import (
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/gobwas/ws"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/transport/poll"
)

// Upgrade returns a handler that upgrades requests if o allows it, and passes the connections to
// serve. serve must return at once, with false if it refuses the connection. The handler returns
// when the connection is closed. failed is told of upgrades that were refused.
//
// The handler refuses the pages of other origins unless o lists them, because the server around it
// may trust the cookies that a browser adds.
func Upgrade(o WebSocketOptions, serve func(net.Conn) bool, failed FailureFunc) http.Handler {
	u := upgrader{WebSocketOptions: o, keepsRequest: true, serve: serve, failed: failed}
	return http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if c, ok := u.upgrade(rw, r).(*blockingWS); ok {
			<-c.closed
		}
	})
}

// RequestOf returns the request of a connection that comes from Upgrade, and otherwise nil.
func RequestOf(nc net.Conn) *http.Request {
	if c, ok := nc.(*blockingWS); ok {
		return c.request
	}
	return nil
}

// upgrader turns HTTP requests into WebSocket connections.
type upgrader struct {
	WebSocketOptions
	allowsAllPages bool
	isOnLoopback   bool // the listener has a loopback address
	keepsRequest   bool // the handler runs for as long as the connection lasts
	serve          func(net.Conn) bool
	failed         FailureFunc
}

// upgrade returns the connection that it has passed to serve, or nil.
func (o *upgrader) upgrade(rw http.ResponseWriter, r *http.Request) net.Conn {
	if !asksForUpgrade(r) {
		rw.Header().Set("Connection", "Upgrade")
		rw.Header().Set("Upgrade", "websocket")
		http.Error(rw, "this is MQTT over WebSocket, and the request has no header Upgrade: websocket; "+
			"a proxy must pass it on", http.StatusUpgradeRequired)
		return nil
	}
	page := pageOf(r, o.Origins)
	if page != nil && !page.isOwn && !page.isListed && !o.allowsAllPages {
		err := fmt.Errorf("the page %.100q is not among the allowed origins; %s",
			r.Header.Get("Origin"), OriginRemedy)
		http.Error(rw, err.Error(), http.StatusForbidden)
		o.failed(WebSocketUpgrade, r.RemoteAddr, err)
		return nil
	}
	if protocol := subprotocol(r); protocol != "" {
		rw.Header().Set("Sec-WebSocket-Protocol", protocol)
	}
	library := ws.HTTPUpgrader{Header: rw.Header(), Timeout: time.Minute}
	nc, buffered, _, err := library.Upgrade(r, rw)
	if err != nil { // the library has sent the answer
		o.failed(WebSocketUpgrade, r.RemoteAddr, err)
		if nc != nil {
			_ = nc.Close()
		}
		return nil
	}
	u := upgraded{tls: r.TLS, client: forwardedFor(o.Proxies, r.Header, nc.RemoteAddr())}
	switch {
	case ipnet.IsProxied(r.Header):
		u.location = Remote
	case page == nil || !page.isForeign():
		u.location = Local
	case o.isOnLoopback:
		u.location = ForeignPage
	}
	if early, _ := buffered.Peek(buffered.Reader.Buffered()); len(early) > 0 { // cannot fail
		u.early = slices.Clone(early)
	}
	var c net.Conn
	switch below := afterHTTP(nc).(type) {
	case poll.Conn:
		below.Wake() // there may be early bytes, also in TLS
		c = &polledWS{layer: layer{Conn: below}, upgraded: u}
	default:
		blocking := newBlockingWS(below, u)
		if o.keepsRequest {
			blocking.request = r
		}
		c = blocking
	}
	if !o.serve(c) {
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
