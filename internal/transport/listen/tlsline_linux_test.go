package listen

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/transport/wire"
)

// helloOnly lets a tls.Conn send its ClientHello, and nothing else.
type helloOnly struct{ net.Conn }

func (helloOnly) Read([]byte) (int, error) { return 0, io.EOF }

func TestNoHandshakeBeginsForAClientThatHasLeft(t *testing.T) {
	_, client := certificate(t)
	client.ServerName = "127.0.0.1"
	l := listen(t, "tls://127.0.0.1:0", &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			t.Error("the handshake has begun")
			return nil, io.ErrUnexpectedEOF
		},
	})
	c, err := new(net.Dialer).DialContext(t.Context(), "tcp", l.Addr().String())
	require.NoError(t, err)
	require.Error(t, tls.Client(helloOnly{c}, client).HandshakeContext(t.Context()))
	accepted := <-accept(t, l)
	require.False(t, wire.HasHungUp(accepted))
	require.NoError(t, c.Close())
	require.Eventually(t, func() bool { return wire.HasHungUp(accepted) }, time.Minute, time.Millisecond)

	err = accepted.(interface{ HandshakeContext(context.Context) error }).HandshakeContext(t.Context())
	require.ErrorIs(t, err, io.EOF)
	require.False(t, HandshakeFailed(accepted, err), "it is not worth a report")
}
