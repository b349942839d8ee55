//go:build integration

package redis_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/redis"
)

// badLink has connections on which nothing arrives any more from a certain script on, until the
// system sends it again. That may be after the application has closed the connection.
type badLink struct {
	fails atomic.Bool
	mu    sync.Mutex
	late  []*lateConn
}

type lateConn struct {
	net.Conn
	link *badLink
	sent []byte // what has not arrived
	over bool   // the program has closed it
}

func (l *badLink) dial(addr string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
	c, err := net.Dial("tcp", addr)
	return &lateConn{Conn: c, link: l}, err
}

func (c *lateConn) Write(b []byte) (int, error) {
	l := c.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.over {
		return 0, net.ErrClosed
	}
	if c.sent == nil && !(l.fails.Load() && bytes.Contains(b, []byte("EVAL"))) {
		return c.Conn.Write(b)
	}
	if c.sent == nil {
		l.late = append(l.late, c)
	}
	c.sent = append(c.sent, b...)
	return len(b), nil
}

func (c *lateConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	if c.over {
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *lateConn) Close() error {
	c.link.mu.Lock()
	defer c.link.mu.Unlock()
	c.over = true
	if c.sent == nil {
		return c.Conn.Close()
	}
	return c.SetReadDeadline(time.Now())
}

// recovers makes everything arrive, and returns when the server has handled it.
func (l *badLink) recovers(t *testing.T) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	require.NotEmpty(t, l.late)
	for _, c := range l.late {
		require.NoError(t, c.SetReadDeadline(time.Time{}))
		_, err := c.Conn.Write(c.sent)
		require.NoError(t, err)
		require.NoError(t, c.Conn.(*net.TCPConn).CloseWrite())
		_, _ = io.Copy(io.Discard, c.Conn)
		require.NoError(t, c.Conn.Close())
	}
	l.late = nil
}

// TestLateCommitOfASingleBroker checks that a Commit that has failed, and arrives after a later
// one, changes nothing. Otherwise a message that its subscriber has acknowledged could be stored
// again, and would be delivered again after a restart.
func TestLateCommitOfASingleBroker(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	link := new(badLink)
	st := redis.Open("redis://"+server.Addr(), redis.WithClientOption(func(o *rueidis.ClientOption) {
		o.DialFn = link.dial
		o.DisableRetry = true
		o.ConnWriteTimeout = 500 * time.Millisecond
	}))
	require.NoError(t, st.Open(t.Context()))
	defer func() { _ = st.Close() }()
	for _, spaces := range [][]string{{"one"}, {"one", "two"}} {
		commit := func(value []byte) error {
			var ops []shoal.Op
			for _, space := range spaces {
				ops = append(ops, shoal.Op{Space: space, Key: []byte("k"), Value: value})
			}
			return st.Commit(t.Context(), ops)
		}
		link.fails.Store(true)
		require.Error(t, commit([]byte("late")))
		link.fails.Store(false)
		require.Eventually(t, func() bool { return commit([]byte("now")) == nil }, timelimit.Of(20*time.Second),
			time.Millisecond)
		require.NoError(t, commit(nil))
		link.recovers(t)
		for _, space := range spaces {
			require.NoError(t, st.Scan(t.Context(), space, nil, func(_, value []byte) error {
				t.Errorf("%s: %s", space, value)
				return nil
			}))
		}
	}
}

// slowConn sends about a megabyte in a second.
type slowConn struct{ net.Conn }

func (c slowConn) Write(b []byte) (sent int, err error) {
	for part := range slices.Chunk(b, 16<<10) {
		time.Sleep(time.Duration(len(part)) * time.Microsecond)
		n, err := c.Conn.Write(part)
		sent += n
		if err != nil {
			return sent, err
		}
	}
	return sent, nil
}

// A session that cannot be divided gets the time of its context, and not that of the client.
func TestLargeCommitOverASlowLink(t *testing.T) {
	t.Parallel()
	st := redis.Open("redis://"+testservers.Redis(t).Addr(),
		redis.WithClientOption(func(o *rueidis.ClientOption) {
			o.DialFn = func(addr string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
				c, err := net.Dial("tcp", addr)
				return slowConn{c}, err
			}
			o.ConnWriteTimeout = 2 * time.Second
		}))
	require.NoError(t, st.Open(t.Context()))
	defer func() { _ = st.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	put := []shoal.Op{{Space: "s", Key: []byte("k"), Value: []byte("small")}}
	require.NoError(t, st.Commit(ctx, put)) // the server learns the script
	put[0].Value = make([]byte, 4<<20)
	require.NoError(t, st.Commit(ctx, put))
}
