package brokertest

import (
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

var errRefused = errors.New("no")

// dial returns a client of b before its CONNECT.
func dial(t testing.TB, b *shoal.Broker, v packets.Version) *mqtttest.Client {
	t.Helper()
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	return mqtttest.New(t, conn, v)
}

// connect returns a client of version 5 after a CONNECT with a clean start.
func connect(t testing.TB, b *shoal.Broker, id string) *mqtttest.Client {
	t.Helper()
	c, _ := connectWith(t, b, &packets.Connect{ClientID: id, CleanStart: true})
	return c
}

func connectWith(t testing.TB, b *shoal.Broker,
	p *packets.Connect,
) (*mqtttest.Client, *packets.ConnAck) {
	t.Helper()
	c := dial(t, b, packets.V5)
	return c, c.Connect(p)
}

// persistent returns a CONNECT with a Session Expiry Interval of one day.
func persistent(id string, clean bool) *packets.Connect {
	return &packets.Connect{
		ClientID: id, CleanStart: clean,
		Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(86400))},
	}
}

// anywhere is a listener whose connections have the remote address that the test chooses.
type anywhere struct {
	name   string
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func listenAnywhere(name string) *anywhere {
	return &anywhere{name: name, conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (a *anywhere) Accept() (net.Conn, error) {
	select {
	case c := <-a.conns:
		return c, nil
	case <-a.closed:
		return nil, net.ErrClosed
	}
}

func (a *anywhere) Close() error {
	a.once.Do(func() { close(a.closed) })
	return nil
}

func (a *anywhere) Addr() net.Addr { return place{a.name} }

// place is an address other than an IP address.
type place struct{ name string }

func (place) Network() string  { return "test" }
func (n place) String() string { return n.name }

// from is a connection with another remote address.
type from struct {
	net.Conn
	addr net.Addr
}

func (f from) RemoteAddr() net.Addr { return f.addr }

// dialFrom returns a client with the given IP address.
func dialFrom(t testing.TB, a *anywhere, ip string, v packets.Version) *mqtttest.Client {
	t.Helper()
	addr := net.ParseIP(ip)
	require.NotNil(t, addr)
	client, server := wire.Pipe("anywhere")
	a.conns <- from{server, &net.TCPAddr{IP: addr, Port: 4711}}
	return mqtttest.New(t, client, v)
}
