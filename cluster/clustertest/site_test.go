package clustertest_test

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// A gateway accepts a reading while its uplink is down, and is then killed. After its restart, the
// reading reaches the cloud over a slow link.
func ExampleNewSite() {
	var t *testing.T // go test provides it

	synctest.Test(t, func(t *testing.T) {
		cloud := clustertest.New(t, 3)
		link := cloud.Link()
		site := clustertest.NewSite(t, func() clustertest.Application {
			uplink := mqtt.New(mqtt.Config{
				Addresses: []string{"mqtt://cloud"}, Dial: link.Dial, ClientID: "site-7",
				Out: []mqtt.Rule{{Filter: "sensors/#", RemotePrefix: "site-7/"}},
			})
			return clustertest.Application{
				Options: []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(uplink)},
			}
		})
		sub, err := cloud.Node(0).Broker().Subscribe(t.Context(), []string{"site-7/#"},
			shoal.SubscribeOptions{QoS: 1})
		require.NoError(t, err)

		link.Cut()
		m := shoal.Message{TopicName: "sensors/1", Payload: []byte("21.5"), QoS: 1}
		require.NoError(t, site.Broker().Publish(t.Context(), m))
		site.Kill()
		site.Restart()
		link.Narrow(64_000, 600*time.Millisecond)
		link.Heal()

		got, err := sub.Next(t.Context())
		require.NoError(t, err)
		require.Equal(t, "21.5", string(got.Payload))
	})
}

// uplinkOver returns the options of a broker that forwards all messages over a link.
func uplinkOver(link *clustertest.Link) []shoal.Option {
	return []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://cloud"}, Dial: link.Dial, ClientID: "uplink", StateTopic: "state",
		Out: []mqtt.Rule{{Filter: "sensors/#"}},
	}))}
}

func connectOver(t *testing.T, dial func(context.Context) (net.Conn, error), id string,
) *mqtttest.Client {
	t.Helper()
	conn, err := dial(t.Context())
	require.NoError(t, err)
	c := mqtttest.New(t, conn, packets.V5)
	c.Timeout = time.Minute
	c.Connect(&packets.Connect{ClientID: id, CleanStart: true})
	return c
}

func TestSiteKeepsItsDiskWhenItIsKilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := clustertest.New(t, 1)
		link, starts := cloud.Link(), 0
		site := clustertest.NewSite(t, func() clustertest.Application {
			starts++
			return clustertest.Application{Options: uplinkOver(link)}
		})
		reader := connectOver(t, func(ctx context.Context) (net.Conn, error) {
			return cloud.DialContext(ctx, 0)
		}, "reader")
		reader.Subscribe(1, "sensors/#")

		link.Cut()
		device := connectOver(t, site.DialContext, "device")
		device.Publish(1, "sensors/1", "21.5")
		site.Kill()
		device.ExpectClosed() // without a DISCONNECT
		require.Nil(t, site.Broker())
		_, err := site.DialContext(t.Context())
		require.Error(t, err)

		site.Restart()
		reader.ExpectNothing(5 * time.Second)
		link.Heal()
		reader.ExpectPublish("sensors/1", "21.5")
		site.Stop()
		site.Restart()
		require.Equal(t, 3, starts)
	})
}

// A killed broker sends no DISCONNECT, so the other side publishes its will at once.
func TestKilledNodeLosesItsLinkToAnotherRegion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		west := clustertest.New(t, 1)
		link := west.Link()
		reader := connectOver(t, func(ctx context.Context) (net.Conn, error) {
			return west.DialContext(ctx, 0)
		}, "reader")
		reader.Subscribe(1, "state")
		east := clustertest.New(t, 1,
			clustertest.WithBroker(func(int) []shoal.Option { return uplinkOver(link) }))
		reader.ExpectPublish("state", "1")

		east.Kill(0)
		synctest.Wait()
		c, err := west.Node(0).Broker().Client(t.Context(), "uplink", shoal.ClientOptions{})
		require.NoError(t, err)
		require.NotEqual(t, shoal.ClientConnected, c.State)
		require.Contains(t, c.DisconnectReason, "without DISCONNECT")
		reader.ExpectPublish("state", "0")
		reader.ExpectNothing(5 * time.Second)
	})
}

func TestLinkAvoidsNodesThatAreDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cloud := clustertest.New(t, 3)
		link := cloud.Link()
		cloud.Kill(2)
		for _, id := range []string{"a", "b", "c"} {
			connectOver(t, func(ctx context.Context) (net.Conn, error) { return link.Dial(ctx, "") }, id)
		}
	})
}

func TestNarrowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, server := net.Pipe()
		link := clustertest.NewLink(t, func(context.Context) (net.Conn, error) { return server, nil })
		link.Narrow(64_000, 600*time.Millisecond)
		start := time.Now()
		conn, err := link.Dial(t.Context(), "")
		require.NoError(t, err)
		require.Equal(t, 600*time.Millisecond, time.Since(start))

		for _, way := range [][2]net.Conn{{conn, own}, {own, conn}} {
			start = time.Now()
			_, err = way[0].Write(make([]byte, 16_000))
			require.NoError(t, err)
			_, err = io.ReadFull(way[1], make([]byte, 16_000))
			require.NoError(t, err)
			require.Equal(t, 2300*time.Millisecond, time.Since(start))
		}

		link.Cut()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = link.Dial(ctx, "")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		_, err = own.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF, "the connection has timed out meanwhile")
	})
}
