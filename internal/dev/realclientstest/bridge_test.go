//go:build integration

package realclientstest

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/storage/disk"
)

// startBroker starts a broker without a cluster.
func startBroker(t *testing.T, opts ...shoal.Option) endpoint {
	t.Helper()
	b, err := shoal.New(append(opts, shoal.WithMemoryOnly(),
		shoal.WithListen("tcp://127.0.0.1:0"))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.WithoutCancel(t.Context()))) })
	return endpoint{tcp: b.Addrs()[0].String()}
}

// startMosquitto starts a mosquitto with more lines of configuration. It sets the limits that
// version 2.0.11 needs for MQTT 5: it takes 0 for none at all.
func startMosquitto(t *testing.T, lines ...string) endpoint {
	t.Helper()
	return endpoint{tcp: testservers.Mosquitto(t, append([]string{
		"max_queued_messages 10000", "max_inflight_messages 2000", "set_tcp_nodelay true",
	}, lines...)...).Addr()}
}

// onOneAndThree runs a test with a broker that stores on disk, and with two nodes of the cluster.
func onOneAndThree(t *testing.T, test func(t *testing.T, near, far endpoint)) {
	t.Run("one", func(t *testing.T) {
		at := startBroker(t, shoal.WithAnonymous(),
			shoal.WithStorage(disk.Open(filepath.Join(t.TempDir(), "shoal.db"))))
		test(t, at, at)
	})
	t.Run("three", func(t *testing.T) { test(t, nodes[0], nodes[1]) })
}

func numbers(count int) []string {
	list := make([]string, count)
	for i := range list {
		list[i] = strconv.Itoa(i)
	}
	return list
}

// MQTT.js ignores the Receive Maximum.
func TestBurstOfMQTTJS(t *testing.T) {
	longtest.Only(t, "an interpreter starts")
	js := javaScript("5")
	js.require(t)
	onOneAndThree(t, func(t *testing.T, near, far endpoint) {
		topic := unique("burst")
		payloads := numbers(2000)
		sub := paho5{}.listen(t, far,
			listening{clientID: unique("sub"), filters: []string{topic}, qos: 1, keep: true})
		js.publish(t, near, message{topic: topic, qos: 1}, payloads...)
		for _, want := range payloads {
			require.Equal(t, want, sub.receive(t).payload)
		}
	})
}

// bridgeTo returns the lines of mosquitto.conf for a bridge with the default settings.
func bridgeTo(to endpoint, name string, more ...string) []string {
	return append([]string{
		"connection " + name, "address " + to.tcp, "remote_clientid " + name,
		"topic " + name + "/# both 1",
	}, more...)
}

// A bridge sends its whole queue at once, whatever the Receive Maximum is.
func TestBridgeOfMosquittoWithABacklog(t *testing.T) {
	longtest.Only(t, "mosquitto starts twice")
	for _, version := range []string{"mqttv311", "mqttv50"} {
		t.Run(version, func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, near, far endpoint) {
				name := unique("edge")
				payloads := numbers(5000)
				sub := paho5{}.listen(t, far,
					listening{clientID: unique("sub"), filters: []string{name + "/#"}, qos: 1, keep: true})
				uplink := newUplink(t, near)
				local := startMosquitto(t,
					bridgeTo(uplink.at, name, "bridge_protocol_version "+version, "restart_timeout 1")...)
				state := watchState(t, local, name)
				uplink.open()
				awaitState(t, state, "1")
				uplink.cut()
				awaitState(t, state, "0")
				paho5{}.publish(t, local, message{topic: name + "/data", qos: 1}, payloads...)
				uplink.open()
				// mosquitto itself changes the order of what it gets while it tries to connect.
				got := make(map[string]bool)
				for range payloads {
					got[sub.receive(t).payload] = true
				}
				require.Len(t, got, len(payloads), "a message came twice")
				require.Equal(t, 2, uplink.connections(), "the bridge was not disconnected")
			})
		})
	}
}

func watchState(t *testing.T, at endpoint, name string) *listener {
	t.Helper()
	return paho5{}.listen(t, at, listening{
		clientID: unique("watch"), filters: []string{"$SYS/broker/connection/" + name + "/state"}, qos: 1,
	})
}

func awaitState(t *testing.T, l *listener, want string) {
	t.Helper()
	for l.receive(t).payload != want {
	}
}

// The test also runs with a second mosquitto in the place of Shoal, to show that it expects what
// mosquitto does.
func TestBridgeOfMosquittoWithItsDefaults(t *testing.T) {
	longtest.Only(t, "mosquitto starts several times")
	test := func(t *testing.T, near, far endpoint) {
		name := unique("edge")
		client := paho5{}
		state := watchState(t, far, name)
		client.publish(t, far, message{topic: name + "/down", qos: 1, retain: true}, "before")
		log := filepath.Join(t.TempDir(), "log")
		edge := testservers.Mosquitto(t, append([]string{"log_dest file " + log}, bridgeTo(near, name)...)...)
		local := endpoint{tcp: edge.Addr()}
		require.Equal(t, "1", state.receive(t).payload)
		require.Equal(t, message{
			topic: "$SYS/broker/connection/" + name + "/state", payload: "1", qos: 1, retain: true,
		}, watchState(t, far, name).receive(t))

		listen := func(at endpoint, filter string) *listener {
			return client.listen(t, at, listening{clientID: unique("sub"), filters: []string{filter}, qos: 1})
		}
		here, there := listen(local, name+"/#"), listen(far, name+"/up")
		require.Equal(t, "before", here.receive(t).payload)
		client.publish(t, local, message{topic: name + "/up", qos: 1, retain: true}, "up")
		require.Equal(t, "up", there.receive(t).payload)
		require.True(t, listen(far, name+"/up").receive(t).retain)
		client.publish(t, far, message{topic: name + "/down", qos: 1, retain: true}, "down")
		require.Equal(t, "up", here.receive(t).payload)
		require.Equal(t, "down", here.receive(t).payload, "there is no echo")
		require.Equal(t, message{topic: name + "/down", payload: "down", qos: 1, retain: true},
			listen(local, name+"/down").receive(t))

		edge.Kill()
		require.Equal(t, "0", state.receive(t).payload)
		written, err := os.ReadFile(log)
		require.NoError(t, err)
		require.NotRegexp(t, "(?i)error|refused|warning: [^M]", string(written))

		// An edge that has lost its data gets back what it had retained.
		fresh := testservers.Mosquitto(t, bridgeTo(near, name)...)
		require.Equal(t, "up", listen(endpoint{tcp: fresh.Addr()}, name+"/up").receive(t).payload)
	}
	onOneAndThree(t, test)
	t.Run("mosquitto", func(t *testing.T) {
		at := endpoint{tcp: testservers.Mosquitto(t).Addr()}
		test(t, at, at)
	})
}
