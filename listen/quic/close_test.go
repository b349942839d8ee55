package quic_test

import (
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/listen/certs"
	"github.com/shoalmq/shoal/listen/quic"
)

func listen(t *testing.T, o quic.Options) net.Listener {
	t.Helper()
	config, err := certs.SelfSigned()
	require.NoError(t, err)
	l, err := quic.Listen("127.0.0.1:0", config, o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

func TestDataBeforeCloseArrives(t *testing.T) {
	t.Parallel()
	l := listen(t, quic.Options{})
	for range 20 {
		c, s, err := dial(t, l.Addr().String(), "mqtt")
		require.NoError(t, err)
		_, err = s.Write([]byte("x"))
		require.NoError(t, err)
		accepted, err := l.Accept()
		require.NoError(t, err)
		_, err = accepted.Write([]byte("refused"))
		require.NoError(t, err)
		require.NoError(t, accepted.Close())
		got, err := io.ReadAll(s)
		require.NoError(t, err)
		require.Equal(t, "refused", string(got))
		require.NoError(t, c.CloseWithError(0, ""))
	}
}

// An idle client stays connected, is told when the broker stops, and the port is free afterwards.
func TestIdleClientUntilShutdown(t *testing.T) {
	t.Parallel()
	const idle = 500 * time.Millisecond
	l := listen(t, quic.Options{IdleTimeout: idle})
	b, err := shoal.New(shoal.WithListener(l), shoal.WithAnonymous())
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	c, s, err := dial(t, l.Addr().String(), "mqtt")
	require.NoError(t, err)
	_, err = s.Write([]byte("\x10\x0e\x00\x04MQTT\x05\x02\x01\x2c\x00\x00\x01c")) // Keep Alive 300
	require.NoError(t, err)
	header := make([]byte, 2)
	_, err = io.ReadFull(s, header)
	require.NoError(t, err)
	_, err = io.ReadFull(s, make([]byte, header[1]))
	require.NoError(t, err)

	require.NoError(t, s.SetReadDeadline(time.Now().Add(2*idle)))
	_, err = s.Read(header)
	require.ErrorIs(t, err, os.ErrDeadlineExceeded)

	stopped := make(chan error)
	go func() { stopped <- b.Shutdown(t.Context()) }()
	require.NoError(t, s.SetReadDeadline(time.Now().Add(time.Minute)))
	last, err := io.ReadAll(s)
	require.NoError(t, err)
	require.EqualValues(t, 0xe0, last[0], "DISCONNECT")
	require.NoError(t, c.CloseWithError(0, ""))
	require.NoError(t, <-stopped)
	again, err := net.ListenPacket("udp", l.Addr().String())
	require.NoError(t, err)
	require.NoError(t, again.Close())
}
