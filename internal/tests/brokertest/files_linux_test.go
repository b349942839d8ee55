package brokertest

import (
	"context"
	"net"
	"os"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Two brokers and their clients share the limit of one process, which the test starts for that.
func TestBrokersOfOneProcessLeaveTheReserveFree(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 256, Max: 256}))
	own, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	first := start(t, shoal.WithListen("tcp://127.0.0.1:0", "ws://127.0.0.1:0"))
	second := start(t, shoal.WithListener(own))
	addrs := append(first.Addrs(), second.Addrs()...)
	try := func(i int) (*mqtttest.Client, packets.ReasonCode) {
		addr := addrs[i%3].String()
		tcp := func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}
		var conn net.Conn
		if i%3 == 1 {
			conn, err = mqtttest.DialWebSocket(t.Context(), "ws://"+addr+"/mqtt", tcp)
		} else {
			conn, err = tcp(t.Context())
		}
		require.NoError(t, err)
		c := mqtttest.New(t, conn, packets.V5)
		return c, c.TryConnect(&packets.Connect{ClientID: strconv.Itoa(i), CleanStart: true}).ReasonCode
	}
	var connected []*mqtttest.Client
	for i := range 200 {
		c, code := try(i)
		if code == packets.Success {
			connected = append(connected, c)
			continue
		}
		require.Equal(t, packets.ServerBusy, code)
		c.Close()
	}
	require.InDelta(t, 75, len(connected), 6, "each has two descriptors, of 160")
	for range 64 {
		f, err := os.Open(os.DevNull)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, f.Close()) })
	}
	for _, c := range connected[:3] {
		c.Disconnect()
	}
	for _, c := range connected[3:] {
		c.ExpectQuiet()
	}
	_, code := try(0)
	require.Equal(t, packets.Success, code, "there is room again")
}
