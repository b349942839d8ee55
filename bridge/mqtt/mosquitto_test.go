//go:build integration

package mqtt_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

func TestContractMosquitto(t *testing.T) {
	t.Parallel()
	for name, v := range longtest.SomeOf(t, 1, map[string]packets.Version{"5.0": packets.V5, "3.1.1": packets.V311}) {
		t.Run(name, func(t *testing.T) {
			bridgetest.Run(t, func(t *testing.T) bridgetest.Far {
				m := testservers.Mosquitto(t)
				far := contract(t, m.Addr(), v)
				far.Away = func(testing.TB) { m.Stop() }
				far.Back = func(testing.TB) { m.Start() }
				return far
			})
		})
	}
}

func TestCluster(t *testing.T) {
	longtest.Only(t, "a node is lost in real time")
	bridgetest.RunCluster(t, contract(t, testservers.Mosquitto(t).Addr(), packets.V5))
}

// Messages cross with what the other broker supports, on one connection: those that have waited for
// the CONNACK, and later ones.
func TestLimitsOfMosquitto(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"max_qos 1", "max_qos 0", "retain_available false"} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			server := testservers.Mosquitto(t, line)
			w := join(t, server.Addr(), "observer", "out/#")
			var dials atomic.Int32
			waited := make(chan struct{})
			b := bridgetest.Start(t, mqtt.New(mqtt.Config{
				Addresses: []string{server.Addr()}, ClientID: "bridge",
				Out: []mqtt.Rule{{Filter: "out/#"}},
				Dial: func(ctx context.Context, address string) (net.Conn, error) {
					dials.Add(1)
					<-waited
					return new(net.Dialer).DialContext(ctx, "tcp", address)
				},
			}))
			publish := func(i int) {
				require.NoError(t, b.Publish(t.Context(), shoal.Message{
					TopicName: "out/a", QoS: 2, Retain: true, Payload: fmt.Append(nil, i),
				}))
			}
			publish(0)
			publish(1)
			bridgetest.Eventually(t, "the bridge has both", func() bool {
				return b.Bridges()[0].Queued == 2 && dials.Load() == 1
			})
			close(waited)
			bridgetest.Eventually(t, "they arrive, or the bridge reconnects", func() bool {
				return len(w.received()) == 2 || dials.Load() > 1
			})
			require.EqualValues(t, 1, dials.Load())
			publish(2)
			w.await(t, 3)
			require.Equal(t, []string{"0", "1", "2"}, w.payloads())
			bridgetest.Eventually(t, "the session is empty", func() bool {
				return b.Bridges()[0].Queued == 0
			})
			require.EqualValues(t, 1, dials.Load())
		})
	}
}

// With MQTT 3.1.1, mosquitto does not announce its limit, and closes the connection.
func TestMessageAtWhichTheConnectionEnds(t *testing.T) {
	t.Parallel()
	m := testservers.Mosquitto(t, "max_packet_size 1000")
	w := join(t, m.Addr(), "observer", "#")
	b := bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + m.Addr()}, ClientID: "bridge", Version: packets.V311,
		Out: []mqtt.Rule{{Filter: "#", QoS: 2}},
		// The connection then ends before the bridge has subscribed.
		In: []mqtt.Rule{{Filter: "#"}}, TryPrivate: true,
	}))
	for _, payload := range []string{strings.Repeat("x", 2000), "one", "two"} {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", Payload: []byte(payload), QoS: 2}))
	}
	w.await(t, 2)
	require.Equal(t, []string{"one", "two"}, w.payloads())
	bridgetest.Eventually(t, "the large one is kept", func() bool { return b.Bridges()[0].DeadLetters == 1 })
}

func TestRetainedMessageWhileMosquittoIsDown(t *testing.T) {
	t.Parallel()
	far := testservers.Mosquitto(t)
	w := join(t, far.Addr(), "observer", "value")
	all := []mqtt.Rule{{Filter: "#", QoS0: true}}
	near := bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + far.Addr()}, ClientID: "bridge", Version: packets.V311,
		TryPrivate: true, Out: all, In: all,
	}))
	retain(t, near, 0, "value", "old")
	w.await(t, 1)
	far.Stop()
	// A QoS 0 message is lost if the bridge writes it to a connection that it takes for alive.
	bridgetest.Eventually(t, "the bridge notices", func() bool { return near.Bridges()[0].Problem != "" })
	retain(t, near, 0, "value", "new")
	sub, err := near.Subscribe(t.Context(), []string{"value"}, shoal.SubscribeOptions{})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	expectNew := func() {
		m, err := sub.Next(ctx)
		require.NoError(t, err)
		require.Equal(t, "new", string(m.Payload))
	}
	expectNew() // the retained message here
	far.Start()
	expectNew() // the one that the bridge gets for its SUBSCRIBE
	require.Eventually(t, func() bool { return near.Bridges()[0].Problem == "" },
		timelimit.Of(10*time.Second), 10*time.Millisecond, "the status still has the outage")
}

func TestMessagesKeepWhatTheyHaveWithMosquitto(t *testing.T) {
	t.Parallel()
	messagesKeepWhatTheyHave(t, testservers.Mosquitto(t).Addr())
}

func TestInboundFromMosquitto(t *testing.T) {
	t.Parallel()
	bridgetest.RunInbound(t, func(t *testing.T) bridgetest.Source {
		m := testservers.Mosquitto(t)
		s := source(t, m.Addr())
		s.Away = func(testing.TB) { m.Stop() }
		s.Back = func(testing.TB) { m.Start() }
		return s
	})
}

func TestWebSocketToMosquitto(t *testing.T) {
	t.Parallel()
	port := testports.Reserve(t, 1)[0]
	m := testservers.Mosquitto(t, fmt.Sprintf("listener %d 127.0.0.1", port), "protocol websockets",
		"socket_domain ipv4")
	far := contract(t, m.Addr(), packets.V5)
	b := bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{fmt.Sprint("ws://127.0.0.1:", port)}, ClientID: "bridge",
		Out: []mqtt.Rule{{Filter: "out/#", RemotePrefix: "site/"}},
	}))
	want := append(counting(0, 100), strings.Repeat("x", 100_000))
	post(t, b, 1, "out/1", want...)
	bridgetest.Eventually(t, "all have crossed", func() bool { return len(far.Arrived(t)) >= len(want) })
	require.Equal(t, want, far.Arrived(t))
}

func TestRetainedMessagesReturnToMosquitto(t *testing.T) {
	t.Parallel()
	far := testservers.DefaultMosquitto(t) // it stores nothing
	near := bridgetest.Start(t, mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://" + far.Addr()}, ClientID: "bridge", Version: packets.V311,
		Out: everything,
	}))
	retain(t, near, 1, "value", "kept")
	bridgetest.Eventually(t, "it has crossed", func() bool { return near.Bridges()[0].Queued == 0 })
	far.Stop()
	far.Start()
	require.Equal(t, "kept", string(join(t, far.Addr(), "observer", "value").await(t, 1)[0].Payload))
}
