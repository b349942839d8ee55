//go:build integration

package processtest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// leavesCommand gives a client a session with one queued message, which sender publishes.
func (s *site) leavesCommand(port int, l login, senderPort int) {
	s.t.Helper()
	c, _ := s.connect(port, l)
	c.Subscribe(1, "commands/"+l.id)
	c.Disconnect()
	sender, _ := s.connect(senderPort, login{id: "sender"})
	require.Equal(s.t, packets.Success, sender.Publish(1, "commands/"+l.id, "open"))
	sender.Disconnect()
}

func (s *site) findsCommand(port int, l login) {
	s.t.Helper()
	c, ack := s.connect(port, l)
	require.True(s.t, ack.SessionPresent, "%+v", l)
	c.ExpectPublish("commands/"+l.id, "open")
	c.Disconnect()
}

func TestCertificateOwnsItsSessionWithoutASource(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.start(`listeners: [{address: "tcp://PORT0"}]`)
	s.leavesCommand(0, login{id: "old"}, 0)
	s.Interrupt(t)

	s.start(`listeners: [{address: "tcp://PORT0"}, {address: "tls://PORT1", tls: {TLS}}]`)
	s.findsCommand(1, login{id: "old", certificate: "first"})
	s.leavesCommand(1, login{id: "door", certificate: "door", user: "token1"}, 0)
	s.leavesCommand(1, login{id: "gate", certificate: "door"}, 0) // devices may share a certificate
	s.leavesCommand(0, login{id: "backend", user: "one"}, 0)
	for range 2 {
		for _, id := range []string{"old", "door", "backend"} {
			s.refuses(packets.NotAuthorized, 1, login{id: id, certificate: "lamp"})
		}
		s.Interrupt(t)
		s.start("")
	}
	// Each connection has a renewed certificate, and nobody verifies user names.
	s.findsCommand(1, login{id: "door", certificate: "door", user: "token2"})
	s.findsCommand(0, login{id: "backend", user: "two"})
	s.Interrupt(t)

	s.start(`
listeners: [{address: "tls://PORT1", sources: [devices], tls: {TLS}}]
sources: {devices: {type: certificate}}
`)
	s.findsCommand(1, login{id: "gate", certificate: "door"})
	s.Interrupt(t)
}

func TestSessionOfAGuestYieldsToALogin(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.start(`
listeners:
  - {address: "tcp://PORT0", sources: [users, anonymous]}
  - {address: "tcp://PORT1", sources: [anonymous]}
sources: {users: {type: mosquitto, password-file: passwd}}
`)
	ann := func(id string) login { return login{id: id, user: "ann", password: "secret"} }
	s.leavesCommand(0, login{id: "door"}, 1)
	s.leavesCommand(0, login{id: "guest"}, 1)
	s.leavesCommand(1, login{id: "backend"}, 1)
	s.leavesCommand(0, login{id: "adopted"}, 1)
	s.findsCommand(1, login{id: "adopted"})
	s.Interrupt(t)
	s.start("")

	door, ack := s.connect(0, ann("door"))
	require.False(t, ack.SessionPresent)
	door.Disconnect()
	s.refuses(packets.NotAuthorized, 0, login{id: "door"})
	s.refuses(packets.NotAuthorized, 0, login{id: "door", user: "bob", password: "secret"})
	s.refuses(packets.NotAuthorized, 0, ann("backend"))
	s.refuses(packets.NotAuthorized, 0, ann("adopted"))
	s.findsCommand(1, login{id: "backend"})
	s.findsCommand(0, login{id: "guest"})
	s.Interrupt(t)
}
