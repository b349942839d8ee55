package proxyproto_test

import (
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/listen/proxyproto"
)

// failing is a listener whose first Accept fails.
type failing struct {
	net.Listener
	failed bool
}

func (f *failing) Accept() (net.Conn, error) {
	if !f.failed {
		f.failed = true
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept4", syscall.ENOBUFS)}
	}
	return f.Listener.Accept()
}

func TestAcceptContinuesAfterAnError(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	l, err := proxyproto.New(&failing{Listener: inner}, []string{"127.0.0.1"})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	_, err = l.Accept()
	require.ErrorIs(t, err, syscall.ENOBUFS)
	send(t, l, "PROXY TCP4 203.0.113.7 192.0.2.1 4711 1883\r\n")
	c, err := l.Accept()
	require.NoError(t, err)
	require.NoError(t, c.Close())

	require.NoError(t, inner.Close())
	_, err = l.Accept()
	require.ErrorIs(t, err, net.ErrClosed)
}
