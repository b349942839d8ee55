package poll

import (
	"net"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func listen(t *testing.T, network, address string) net.Listener {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), network, address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	return l
}

func dial(t *testing.T, network, address string) net.Conn {
	t.Helper()
	c, err := new(net.Dialer).DialContext(t.Context(), network, address)
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func accept(t *testing.T, l net.Listener) *socket {
	t.Helper()
	c, err := l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _ = c.Close() })
	s, ok := c.(*socket)
	require.True(t, ok)
	return s
}

func TestConnectionsHaveTheOptionsOfPackageNet(t *testing.T) {
	p := start(t)
	plain := listen(t, "tcp", "127.0.0.1:0")
	for range 2 { // these cannot inherit the options
		dial(t, "tcp", plain.Addr().String())
	}
	l := p.Listener(plain)
	defer l.Close()
	for range 3 {
		dial(t, "tcp", l.Addr().String())
	}
	for i := range 5 {
		s := accept(t, l)
		for _, o := range tcpOptions {
			value, err := syscall.GetsockoptInt(s.Descriptor(), o.level, o.name)
			require.NoError(t, err)
			require.Equal(t, o.value, value, "option %d of connection %d", o.name, i)
		}
	}
}

func TestConnectionsHaveTheirOwnAddresses(t *testing.T) {
	p := start(t)
	plain := listen(t, "tcp", "127.0.0.1:0")
	l, _ := p.Listener(plain).(*listener)
	defer l.Close()
	addr, _ := l.Addr().(*net.TCPAddr)
	l.anyAddress = true // a test listens only on loopback
	l.local.Store(&origin{p, &net.TCPAddr{IP: net.IPv4zero, Port: addr.Port}})
	client := dial(t, "tcp", "127.0.0.1:"+strconv.Itoa(addr.Port))
	s := accept(t, l)
	require.Equal(t, client.LocalAddr(), s.RemoteAddr())
	require.Equal(t, client.RemoteAddr(), s.LocalAddr())
}

func TestCloseEndsAcceptAndFreesTheAddress(t *testing.T) {
	p := start(t)
	for network, address := range map[string]string{
		"tcp": "127.0.0.1:0", "unix": filepath.Join(t.TempDir(), "s"),
	} {
		l := p.Listener(listen(t, network, address))
		failed := make(chan error)
		go func() {
			_, err := l.Accept()
			failed <- err
		}()
		require.NoError(t, l.Close())
		require.ErrorIs(t, receive(t, failed), net.ErrClosed)
		listen(t, network, l.Addr().String())
	}
}

func TestConnectionThatThePollerCannotTakeStillWorks(t *testing.T) {
	p, err := New()
	require.NoError(t, err)
	l := p.Listener(listen(t, "tcp", "127.0.0.1:0"))
	defer l.Close()
	p.Close()
	client := dial(t, "tcp", l.Addr().String())
	c, err := l.Accept()
	require.NoError(t, err)
	defer c.Close()
	require.IsType(t, new(net.TCPConn), c)
	require.Equal(t, client.LocalAddr().String(), c.RemoteAddr().String())
}
