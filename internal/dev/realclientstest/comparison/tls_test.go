//go:build integration

package comparison

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// modem connects with TLS, and notes the answer to a CONNECT.
func (s *scene) modem(config *tls.Config) *tls.Conn {
	config.InsecureSkipVerify = true
	config.ServerName = "broker"
	conn := tls.Client(s.socket(s.node(0).tls), config)
	c := s.over(conn, packets.V311)
	_ = c.TrySend(s.bytes(s.hello("modem"))) // the answer shows it
	s.next(c, 1)
	return conn
}

func onlySuite(id uint16) func(*scene) {
	return func(s *scene) {
		s.modem(&tls.Config{MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{id}})
	}
}

// recording keeps what is read.
type recording struct {
	net.Conn
	got []byte
}

func (r *recording) Read(b []byte) (int, error) {
	n, err := r.Conn.Read(b)
	r.got = append(r.got, b[:n]...)
	return n, err
}

func tlsScenarios() []scenario {
	return []scenario{
		{name: "a modem has only RSA key exchange", run: onlySuite(tls.TLS_RSA_WITH_AES_128_CBC_SHA256)},
		{name: "a modem has only CBC", run: onlySuite(tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA)},
		{name: "a modem resumes its TLS session", run: func(s *scene) {
			config := &tls.Config{MaxVersion: tls.VersionTLS12, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
			s.modem(config)
			s.saw("resumed: %v", s.modem(config).ConnectionState().DidResume)
		}},
		{name: "TLS to the port without it", run: func(s *scene) {
			c := tls.Client(s.socket(s.node(0).tcp), &tls.Config{InsecureSkipVerify: true})
			require.NoError(s, c.SetDeadline(time.Now().Add(5*time.Second)))
			_, err := io.ReadAll(c)
			s.saw("timeout: %v", errors.Is(err, os.ErrDeadlineExceeded))
		}},
		{name: "many small messages over TLS", run: func(s *scene) {
			socket := &recording{Conn: s.socket(s.node(0).tls)}
			c := s.over(tls.Client(socket, &tls.Config{InsecureSkipVerify: true}), packets.V311)
			c.Connect(s.hello("modem"))
			c.Subscribe(0, s.own("t"))
			socket.got = nil
			c.SendRaw(slices.Repeat(s.bytes(s.message(0, "t", "0123456789")), 1000))
			for range 1000 {
				c.Expect(packets.TypePublish)
			}
			largest := 0
			for b := socket.got; len(b) > 0; {
				n := int(b[3])<<8 | int(b[4])
				largest = max(largest, n)
				b = b[5+n:]
			}
			s.saw("records over 1 kB: %v", largest > 1024)
		}},
	}
}
