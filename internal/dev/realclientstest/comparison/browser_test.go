//go:build integration

package comparison

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// webSocket returns a client before its CONNECT, and the socket below it.
func (s *scene) webSocket(node int) (*mqtttest.Client, *mqtttest.Link) {
	s.Helper()
	link := &mqtttest.Link{Conn: s.socket(s.node(node).ws)}
	conn, err := mqtttest.DialWebSocket(s.Context(), "ws://broker/mqtt",
		func(context.Context) (net.Conn, error) { return link, nil })
	require.NoError(s, err)
	return s.over(conn, packets.V311), link
}

// upgrade notes the answer to a request. headers come after those that all clients send.
func upgrade(path string, headers ...string) func(*scene) {
	return func(s *scene) {
		c := s.socket(s.node(0).ws)
		require.NoError(s, c.SetDeadline(time.Now().Add(patience)))
		_, _ = fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: broker\r\nUpgrade: WebSocket\r\n"+ // or the read fails
			"Connection: keep-alive, Upgrade\r\nSec-WebSocket-Version: 13\r\n"+
			"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n%s\r\n\r\n", path, strings.Join(headers, "\r\n"))
		r, err := http.ReadResponse(bufio.NewReader(c), nil) //nolint:bodyclose // the socket is closed
		if err != nil || r.StatusCode != http.StatusSwitchingProtocols {
			s.saw("refused")
			return
		}
		s.saw("upgraded to %s", cmp.Or(r.Header.Get("Sec-WebSocket-Protocol"), "no subprotocol")+
			r.Header.Get("Sec-WebSocket-Extensions"))
	}
}

// browserScenarios are about WebSocket.
func browserScenarios() []scenario {
	const offers = "Sec-WebSocket-Protocol: "
	return []scenario{
		{name: "the request of Firefox, with a token in the URL", run: upgrade("/ws?token=a%20b",
			offers+"mqtt", "Origin: null", "Sec-WebSocket-Extensions: permessage-deflate")},
		{name: "the subprotocol mqttv3.1.1", run: upgrade("/", offers+"mqttv3.1.1")},
		{name: "a path with two slashes", run: upgrade("//mqtt", offers+"mqtt")},
		{name: "a tab is closed", run: func(s *scene) {
			watch := s.connect(1, "watch", "state")
			c, link := s.webSocket(0)
			c.Connect(s.withWill("page"))
			c.Send(s.message(0, "state", "leaving"))
			_, err := io.WriteString(link, mqtttest.CloseFrame)
			require.NoError(s, err)
			s.next(watch, 2)
		}},
		{name: "DISCONNECT and the close frame in one read", run: func(s *scene) {
			watch := s.connect(1, "watch", "state")
			for i := range longtest.Or(s, 3, 30) {
				c, link := s.webSocket(0)
				c.Connect(s.withWill(fmt.Sprint("page", i)))
				c.Subscribe(0, s.own("state"))
				_, err := link.Conn.Write(append(link.Collect(func() {
					c.Send(s.message(0, "state", "bye"))
					c.Send(&packets.Disconnect{})
				}), mqtttest.CloseFrame...))
				require.NoError(s, err)
				watch.ExpectPublish(s.own("state"), "bye")
			}
			s.rest(watch, watch, "state")
		}},
		// mosquitto publishes the will if the new connection comes before it has read the old one.
		{name: "a page sends 40 kB, leaves and connects again", only: "t=(40000 bytes)", run: func(s *scene) {
			watch := s.connect(2, "watch", "state", "t")
			old, link := s.webSocket(0)
			old.Connect(s.withWill("page"))
			_, err := link.Conn.Write(link.Collect(func() {
				old.Send(s.message(0, "t", strings.Repeat("x", 40_000)))
				old.Send(&packets.Disconnect{})
			}))
			require.NoError(s, err)
			again, _ := s.webSocket(1)
			again.Connect(s.hello("page"))
			s.rest(watch, again, "t")
		}},
		{name: "a frame takes longer than the Keep Alive", slow: true, run: func(s *scene) {
			c, link := s.webSocket(0)
			p := s.hello("page")
			p.KeepAlive = 2
			c.Connect(p)
			frame := link.Collect(func() { c.Send(s.message(1, "t", strings.Repeat("x", 40_000))) })
			for part := range slices.Chunk(frame, 500) {
				_, _ = link.Conn.Write(part) // the answer shows it
				time.Sleep(100 * time.Millisecond)
			}
			s.next(c, 1)
		}},
	}
}
