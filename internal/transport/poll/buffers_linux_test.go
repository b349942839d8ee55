//go:build !386 && !race && !msan

package poll

import (
	"bytes"
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTryWriteBuffers(t *testing.T) {
	onBoth(t, func(t *testing.T, s *socket, client net.Conn) {
		bufs := [][]byte{[]byte("head"), nil, bytes.Repeat([]byte("body"), 50_000), []byte("end")}
		all := bytes.Join(bufs, nil)
		var want []byte
		for n := len(all); n > 0; { // until the socket is full
			var err error
			n, err = s.TryWriteBuffers(bufs)
			require.NoError(t, err)
			want = append(want, all[:n]...)
		}
		require.NoError(t, s.Close())
		got, err := io.ReadAll(client)
		require.NoError(t, err)
		require.NotEmpty(t, got)
		require.True(t, bytes.Equal(want, got))
		_, err = s.TryWriteBuffers(bufs)
		require.ErrorIs(t, err, net.ErrClosed)
	})
}
