package guide

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/hook/sparkplug"
	"github.com/shoalmq/shoal/storage/disk"
)

func siteOption() shoal.Option {
	return shoal.WithBridge(mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://127.0.0.1:1884"},
		ClientID:  "site-7",
		Out: []mqtt.Rule{
			{Filter: "alarms/#", RemotePrefix: "site-7/", Priority: mqtt.Urgent},
			{Filter: "sensors/#", RemotePrefix: "site-7/"},
		},
		In: []mqtt.Rule{{Filter: "commands/#", RemotePrefix: "site-7/"}},
	}))
}

// The broker is not started, because its bridge would dial a fixed port.
func TestSiteIsValid(t *testing.T) {
	store := disk.Open(t.TempDir())
	b, err := shoal.New(siteOption(), shoal.WithAnonymous(), shoal.WithStorage(store))
	require.NoError(t, err)
	bridgetest.Stop(t, b)
}

func TestSiteAnswersTheHub(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hub, err := shoal.New(shoal.WithAnonymous())
		require.NoError(t, err)
		require.NoError(t, hub.Start(t.Context()))
		defer bridgetest.Stop(t, hub)
		site := bridgetest.Start(t, mqtt.New(mqtt.Config{
			Addresses: []string{"hub"}, ClientID: "site-7",
			Dial: func(ctx context.Context, _ string) (net.Conn, error) { return hub.Dial(ctx) },

			In:  []mqtt.Rule{{Filter: "devices/+/request", RemotePrefix: "site-7/"}},
			Out: []mqtt.Rule{{Filter: "response/+"}},
		}))
		answerAll(t, site, "devices/door/request")
		time.Sleep(time.Second) // until the bridge has subscribed at the hub

		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		response, err := hub.Request(ctx,
			shoal.Message{TopicName: "site-7/devices/door/request", QoS: 1})
		require.NoError(t, err)
		require.Equal(t, "done", string(response.Payload))
	})
}

func sparkplugBroker(options ...shoal.Option) (*shoal.Broker, error) {
	aware, err := sparkplug.New(sparkplug.Config{}) // one for each broker
	if err != nil {
		return nil, err
	}
	return shoal.New(append(options, shoal.WithHook(aware))...)
}

func TestBirthIsRetained(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := sparkplugBroker(shoal.WithAnonymous())
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer bridgetest.Stop(t, b)
		birth := shoal.Message{TopicName: "spBv1.0/G1/NBIRTH/E1", Payload: []byte("metrics")}
		require.NoError(t, b.Publish(t.Context(), birth))
		synctest.Wait()

		certificates, err := b.Retained("$sparkplug/certificates/spBv1.0/G1/NBIRTH/E1")
		require.NoError(t, err)
		require.Len(t, certificates, 1)
		require.Equal(t, birth.Payload, certificates[0].Payload)
	})
}
