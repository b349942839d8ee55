package peer

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
)

// A batch reaches another node also if a packet to that node needs longer than it takes until
// another connection is tried.
func TestConnectOverASlowLink(t *testing.T) {
	pair(t, func(net *memnet.Network, a, b *Mesh, _ *sink) {
		net.SetDelay("a", "b", redialAfter+time.Second)
		net.ResetStreams("a", "b")
		began := time.Now()
		require.NoError(t, send(a, "b", "x"))
		require.Less(t, time.Since(began), 20*time.Second)
		_, err := a.Call(context.Background(), "b", []byte("y"))
		require.NoError(t, err)
	})
}

// dials is a network on which each attempt to connect ends as the next function says.
type dials struct {
	next []func(context.Context) (net.Conn, error)
	n    atomic.Int32
}

func (d *dials) dial(ctx context.Context, _ string) (net.Conn, error) {
	return d.next[d.n.Add(1)-1](ctx)
}

// An attempt to connect may hang, although a new one would succeed: after an interruption, the
// first packet of a connection is repeated less and less often.
func TestConnectAgainWhileAnAttemptHangs(t *testing.T) {
	refused := errors.New("refused")
	hangs := func(ctx context.Context) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }
	fails := func(context.Context) (net.Conn, error) { return nil, refused }
	after := func(d time.Duration) func(context.Context) (net.Conn, error) {
		return func(ctx context.Context) (net.Conn, error) {
			select {
			case <-time.After(d):
				c, _ := net.Pipe()
				return c, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
	}
	for name, c := range map[string]struct {
		next []func(context.Context) (net.Conn, error)
		want error
		took time.Duration
	}{
		"at once":            {next: []func(context.Context) (net.Conn, error){after(0)}},
		"refused at once":    {[]func(context.Context) (net.Conn, error){fails}, refused, 0},
		"the second is fast": {[]func(context.Context) (net.Conn, error){hangs, after(0)}, nil, redialAfter},
		"the first is slow": {
			[]func(context.Context) (net.Conn, error){after(2 * redialAfter), hangs, hangs},
			nil,
			2 * redialAfter,
		},
		"the first is slow, the second fails": {
			[]func(context.Context) (net.Conn, error){after(redialAfter + 1), fails, hangs},
			nil,
			redialAfter + 1,
		},
		"none succeeds": {
			[]func(context.Context) (net.Conn, error){hangs, hangs, hangs, hangs, hangs, hangs, hangs},
			context.DeadlineExceeded, connectTimeout,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), connectTimeout)
				defer cancel()
				began := time.Now()
				d := &dials{next: c.next}
				conn, err := dialWithRetries(ctx, d.dial, "b:9946")
				require.ErrorIs(t, err, c.want)
				require.Equal(t, c.want == nil, conn != nil)
				require.Equal(t, c.took, time.Since(began))
			})
		})
	}
}
