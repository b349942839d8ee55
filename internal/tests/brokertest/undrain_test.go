package brokertest

import (
	"context"
	"net"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func TestUndrainOpensTheListenersAgain(t *testing.T) {
	ctx := t.Context()
	programs, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	// Other tests take their ports on 127.0.0.1, and so not one that is closed here for a while.
	host := map[bool]string{true: "127.0.61.1", false: "127.0.0.1"}[runtime.GOOS == "linux"]
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithListener(programs), shoal.WithListen(
		"tcp://"+host+":0", "ws://"+host+":0", "unix://"+filepath.Join(t.TempDir(), "s")))
	require.NoError(t, err)
	require.NoError(t, b.Start(ctx))
	defer func() { require.NoError(t, b.Shutdown(context.Background())) }()
	dial := func(i int) (net.Conn, error) {
		addr := b.Addrs()[i]
		plain := func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, addr.Network(), addr.String())
		}
		if i == 1 {
			return mqtttest.DialWebSocket(ctx, "ws://"+addr.String()+"/mqtt", plain)
		}
		return plain(ctx)
	}
	require.NoError(t, b.DrainNode(ctx, "", shoal.DrainOptions{}))
	_, err = b.Listen(ctx, "tcp://"+host+":0")
	require.NoError(t, err)
	addrs := b.Addrs()
	for _, i := range []int{0, 1, 2, 4} {
		_, err := dial(i)
		require.Error(t, err, "a check of the port %s fails", addrs[i])
	}
	conn, err := dial(3)
	require.NoError(t, err)
	require.NoError(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	mqtttest.New(t, conn, packets.V5).ExpectClosed()

	other, err := new(net.ListenConfig).Listen(ctx, "tcp", addrs[4].String())
	require.NoError(t, err)
	require.ErrorContains(t, b.UndrainNode(ctx, ""), "stays drained")
	require.ErrorContains(t, b.Ready(ctx), "drained")
	_, err = dial(0)
	require.Error(t, err)
	require.NoError(t, other.Close())

	require.NoError(t, b.UndrainNode(ctx, ""))
	require.NoError(t, b.Ready(ctx))
	require.Equal(t, addrs, b.Addrs())
	for i := range addrs {
		conn, err := dial(i)
		require.NoError(t, err)
		c := mqtttest.New(t, conn, packets.V5)
		c.Connect(&packets.Connect{CleanStart: true})
		c.Disconnect()
	}

	require.NoError(t, b.Drain(ctx, shoal.DrainOptions{}))
	require.ErrorContains(t, b.UndrainNode(ctx, ""), "belongs to the application")
}
