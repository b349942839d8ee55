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
	"github.com/shoalmq/shoal/packets"
)

// answerAll answers each request on a broker, as a device with MQTT 5 does.
func answerAll(t *testing.T, b *shoal.Broker, filter string) {
	t.Helper()
	requests, err := b.Subscribe(t.Context(), []string{filter}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	go func() {
		for {
			m, err := requests.Next(t.Context())
			if err != nil {
				return
			}
			response := shoal.Message{
				TopicName: m.Properties.ResponseTopic.Value, Payload: []byte("done"), QoS: 1,
			}
			response.Properties.CorrelationData = m.Properties.CorrelationData
			_ = b.Publish(t.Context(), response) // otherwise the request times out
		}
	}()
}

// A Request crosses a bridge only with the rules that docs/edge.md names.
func TestRequestThroughABridge(t *testing.T) {
	guide := mqtt.Config{
		Out: []mqtt.Rule{{Filter: "devices/+/request", RemotePrefix: "site-7/"}},
		In:  []mqtt.Rule{{Filter: "response/+"}},
	}
	tenant := []mqtt.Rule{{
		Filter: "devices/+/request", LocalPrefix: shoal.TenantPrefix("acme"), RemotePrefix: "site-7/",
	}}
	for name, test := range map[string]struct {
		out, in               []mqtt.Rule
		prefix, responseTopic string
		answered              bool
	}{
		"the guide": {out: guide.Out, in: guide.In, answered: true},
		"a tenant":  {out: tenant, in: guide.In, prefix: shoal.TenantPrefix("acme"), answered: true},
		"an own topic": {
			out: guide.Out, in: []mqtt.Rule{{Filter: "site-7/response"}},
			responseTopic: "site-7/response", answered: true,
		},
		"no rule":  {out: guide.Out},
		"a prefix": {out: guide.Out, in: []mqtt.Rule{{Filter: "response/+", RemotePrefix: "site-7/"}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				far, err := shoal.New(shoal.WithAnonymous())
				require.NoError(t, err)
				require.NoError(t, far.Start(t.Context()))
				defer bridgetest.Stop(t, far)
				answerAll(t, far, "site-7/devices/door/request")
				b := bridgetest.Start(t, mqtt.New(mqtt.Config{
					Addresses: []string{"far"}, ClientID: "site-7", Out: test.out, In: test.in,
					Dial: func(ctx context.Context, _ string) (net.Conn, error) { return far.Dial(ctx) },
				}))
				time.Sleep(time.Second) // until the bridge has subscribed there

				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				m := shoal.Message{TopicName: test.prefix + "devices/door/request", QoS: 1}
				if test.responseTopic != "" {
					m.Properties.ResponseTopic = packets.Some(test.responseTopic)
				}
				response, err := b.Request(ctx, m)
				if !test.answered {
					require.ErrorIs(t, err, context.DeadlineExceeded)
					return
				}
				require.NoError(t, err)
				require.Equal(t, "done", string(response.Payload))
			})
		})
	}
}
