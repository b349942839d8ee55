package peer

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
)

// A node is replaced by one with another name. The others do not call it for ever.
func TestNodeThatIsGoneIsNotCalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New(1)
		var calls atomic.Int64
		host := n.Host("a")
		a := startWith(t, host, "a", 1, &sink{}, func(c *Config) {
			c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				calls.Add(1)
				return host.Dial(ctx, addr)
			}
		})
		b, _ := start(t, n.Host("b"), "b", 2)
		defer b.Close()
		defer a.Close()
		introduce(a, b)
		require.NoError(t, send(a, "b", "x"))
		_, err := a.Control(context.Background(), "b", nil)
		require.NoError(t, err)
		n.Kill("b")
		time.Sleep(2 * time.Second)
		_, err = a.Control(context.Background(), "b", nil)
		require.Error(t, err)
		a.NodeDown("b")
		time.Sleep(time.Hour)
		before := calls.Load()
		require.Positive(t, before)
		time.Sleep(time.Hour)
		require.Equal(t, before, calls.Load())
	})
}
