//go:build integration

package redis_test

import (
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"testing"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/redis"
)

// cut is a connection that ends after a number of further bytes, as if the process were killed.
type cut struct {
	net.Conn
	after *atomic.Int64 // bytes; 0 for never
}

func (c cut) Write(b []byte) (int, error) {
	after := c.after.Load()
	if after == 0 || int64(len(b)) < after {
		return c.Conn.Write(b)
	}
	_, _ = c.Conn.Write(b[:after])
	if err := c.Conn.(*net.TCPConn).CloseWrite(); err != nil {
		return 0, err
	}
	_, _ = io.Copy(io.Discard, c.Conn) // Redis handles what it has got, and then closes
	return 0, c.Close()
}

// TestCommitIsWhole checks that a broker that is killed during a Commit leaves all of it or
// nothing. Otherwise the packet identifier of a QoS 2 message could be stored without the message,
// which would then be lost.
func TestCommitIsWhole(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	var after atomic.Int64
	st := redis.Open("redis://"+server.Addr(), redis.WithClientOption(func(o *rueidis.ClientOption) {
		o.DialFn = func(addr string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
			c, err := net.Dial("tcp", addr)
			return cut{c, &after}, err
		}
		o.DisableRetry = true
	}))
	require.NoError(t, st.Open(t.Context()))
	defer func() { _ = st.Close() }()
	ops := func(value string, size int) (ops []shoal.Op) {
		for _, space := range []string{"a", "b"} {
			v := append([]byte(value), make([]byte, size)...)
			ops = append(ops, shoal.Op{Space: space, Key: []byte("k"), Value: v})
		}
		return ops
	}
	require.NoError(t, st.Commit(t.Context(), ops("1", 0)))
	after.Store(150_000)
	require.Error(t, st.Commit(t.Context(), ops("2", 100_000)))
	after.Store(0)
	got := ""
	for _, space := range []string{"a", "b"} {
		require.NoError(t, st.Scan(t.Context(), space, nil, func(_, value []byte) error {
			got += string(value[:1])
			return nil
		}))
	}
	require.Equal(t, "11", got)
}
