package quic

import (
	"context"
	"crypto/tls"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/listen/certs"
	"github.com/shoalmq/shoal/packets"
)

// A device answers nothing for some time. Its will says whether the broker has given it up.
func TestSilentDevice(t *testing.T) {
	for name, c := range map[string]struct {
		keepAlive uint16
		options   Options
		broker    []shoal.Option
		kept      bool
	}{
		"sleeps":            {keepAlive: 1200, kept: true},
		"has no Keep Alive": {},
		"IdleTimeout":       {keepAlive: 1200, options: Options{IdleTimeout: time.Minute}},
		"old behaviour":     {keepAlive: 1200, broker: []shoal.Option{shoal.WithTransportKeepAlive()}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := memnet.New(1)
				b, device := connectedInMemory(t, network, c.options, c.broker)
				device.Connect(&packets.Connect{
					ClientID: "d", KeepAlive: c.keepAlive, Will: &packets.Will{TopicName: "will"},
				})
				conn, err := b.Dial(t.Context())
				require.NoError(t, err)
				watch := mqtttest.New(t, conn, packets.V5)
				watch.Connect(&packets.Connect{ClientID: "watch"})
				watch.Subscribe(0, "will")
				watch.ExpectNothing(10 * time.Minute) // it answers the PINGs of QUIC
				device.Quiesce()

				network.Isolate("device")
				if !c.kept {
					watch.Timeout = 100 * time.Second
					watch.ExpectPublish("will", "")
					return
				}
				watch.ExpectNothing(20 * time.Minute)
				network.Heal()
				device.Quiesce()
			})
		})
	}
}

func connectedInMemory(t *testing.T, network *memnet.Network, o Options, opts []shoal.Option,
) (*shoal.Broker, *mqtttest.Client) {
	t.Helper()
	config, err := certs.SelfSigned()
	require.NoError(t, err)
	server, err := network.Host("broker").ListenPacket(":14567")
	require.NoError(t, err)
	l, err := listenOn(server, config, o)
	require.NoError(t, err)
	b, err := shoal.New(append(opts, shoal.WithListener(l), shoal.WithAnonymous())...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	own, err := network.Host("device").ListenPacket(":1")
	require.NoError(t, err)
	c, err := quic.Dial(t.Context(), own, l.Addr(),
		&tls.Config{InsecureSkipVerify: true, NextProtos: []string{alpn}},
		&quic.Config{MaxIdleTimeout: time.Hour})
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, b.Shutdown(context.Background()))
		_ = c.CloseWithError(0, "")
		_ = own.Close()
		time.Sleep(time.Minute) // the library's timers end
	})
	s, err := c.OpenStreamSync(t.Context())
	require.NoError(t, err)
	return b, mqtttest.New(t, &conn{Stream: s, c: c, release: func() error { return nil }}, packets.V5)
}
