//go:build integration

package mqtt_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// backlogSize is far above the 20 messages that mosquitto takes in flight, and below the 1,000 that
// it queues.
const backlogSize = 300

// uplink is the way to the other broker, which a test can take down.
type uplink struct {
	line

	down atomic.Bool
	// stallOnce makes the connection swallow all that the bridge writes from its next PUBREL on.
	// stalled says that this has started.
	stallOnce, stalled atomic.Bool
}

func (u *uplink) dial(ctx context.Context, address string) (net.Conn, error) {
	if u.down.Load() {
		return nil, errors.New("the uplink is down")
	}
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.nc = nc
	return &stallingConn{Conn: nc, uplink: u}, nil
}

type stallingConn struct {
	net.Conn

	uplink  *uplink
	stalled bool
}

func (c *stallingConn) Write(b []byte) (int, error) {
	if packets.Type(b[0]>>4) == packets.TypePubRel && c.uplink.stallOnce.Swap(false) {
		c.stalled = true
		c.uplink.stalled.Store(true)
	}
	if c.stalled {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// start starts a broker with a bridge through the uplink. It returns when the bridge has
// subscribed on the other broker and has lost its connection again.
func (u *uplink) start(t *testing.T, cfg mqtt.Config, opts ...shoal.Option) *shoal.Broker {
	t.Helper()
	b := bridgetest.Start(t, u.bridge(cfg), opts...)
	bridgetest.Eventually(t, "the bridge is connected", func() bool {
		state, err := b.Retained("state")
		return err == nil && len(state) == 1 && string(state[0].Payload) == "1"
	})
	u.down.Store(true)
	u.cut()
	return b
}

func (u *uplink) bridge(cfg mqtt.Config) shoal.Bridge {
	cfg.ClientID = "bridge"
	cfg.Dial = u.dial
	cfg.LocalStateTopic = "state"
	cfg.Out = []mqtt.Rule{{Filter: "out/#"}}
	cfg.In = []mqtt.Rule{{Filter: "in/#"}}
	return mqtt.New(cfg)
}

// numbers returns the payloads of a backlog.
func numbers(n int) (list []string) {
	for i := range n {
		list = append(list, strconv.Itoa(i))
	}
	return list
}

// publishBacklog publishes messages for the other broker, with each QoS of levels in turn.
func publishBacklog(t *testing.T, b *shoal.Broker, levels ...packets.QoS) {
	t.Helper()
	for i, payload := range numbers(backlogSize) {
		m := shoal.Message{TopicName: "out/1", Payload: []byte(payload), QoS: levels[i%len(levels)]}
		require.NoError(t, b.Publish(t.Context(), m))
	}
}

// crossed returns the payloads that have reached w, once the bridge has nothing left to send.
func crossed(t *testing.T, b *shoal.Broker, w *there) []string {
	t.Helper()
	bridgetest.Eventually(t, "the session is empty", func() bool {
		return b.Bridges()[0].Queued == 0
	})
	w.publish(t, &packets.Publish{TopicName: "out/1", Payload: []byte("end"), QoS: 2})
	bridgetest.Eventually(t, "the last message arrives", func() bool {
		return slices.Contains(w.payloads(), "end")
	})
	return slices.DeleteFunc(w.payloads(), func(p string) bool { return p == "end" })
}

// take returns the next n payloads of a subscription.
func take(t *testing.T, sub *shoal.Subscription, n int) (list []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), bridgetest.Patience)
	defer cancel()
	for range n {
		m, err := sub.Next(ctx)
		require.NoError(t, err, "after %d messages", len(list))
		list = append(list, string(m.Payload))
	}
	return list
}

var versions = map[string]packets.Version{"3.1.1": packets.V311, "5.0": packets.V5}

// After an outage, a backlog crosses once in each direction, although mosquitto takes only 20
// messages in flight and cannot say so with MQTT 3.1.1.
func TestBacklogWithDefaultMosquitto(t *testing.T) {
	t.Parallel()
	for name, version := range versions {
		for _, levels := range [][]packets.QoS{{1}, {2}, {2, 2, 1}} {
			t.Run(fmt.Sprintf("%s, QoS %d", name, levels), func(t *testing.T) {
				t.Parallel()
				addr := testservers.DefaultMosquitto(t).Addr()
				w := join(t, addr, "observer", "out/#")
				u := new(uplink)
				b := u.start(t, mqtt.Config{Addresses: []string{addr}, Version: version})
				sub, err := b.Subscribe(t.Context(), []string{"in/#"}, shoal.SubscribeOptions{QoS: 2})
				require.NoError(t, err)
				want := numbers(backlogSize)
				publishBacklog(t, b, levels...)
				for i, payload := range want {
					w.publish(t, &packets.Publish{
						TopicName: "in/1", Payload: []byte(payload), QoS: levels[i%len(levels)],
					})
				}
				u.down.Store(false)

				got := crossed(t, b, w)
				require.Len(t, got, backlogSize)
				if len(levels) == 1 {
					require.Equal(t, want, got)
				}
				// mosquitto publishes QoS 2 only at the PUBREL, so QoS 1 overtakes it.
				require.ElementsMatch(t, want, got)
				require.Equal(t, want, take(t, sub, backlogSize))
				require.Zero(t, b.Bridges()[0].DeadLetters)
			})
		}
	}
}

// The connection ends while mosquitto holds a whole window of QoS 2 messages, which it publishes
// only at their PUBREL. None is lost, whether the bridge or its session there survives or not.
func TestOpenExchangesWithDefaultMosquitto(t *testing.T) {
	t.Parallel()
	for name, version := range versions {
		for _, event := range []string{"reconnect", "clean start", "restart"} {
			t.Run(name+", "+event, func(t *testing.T) {
				t.Parallel()
				addr := testservers.DefaultMosquitto(t).Addr()
				w := join(t, addr, "observer", "out/#")
				u := new(uplink)
				store := shoal.WithStorage(memory.New())
				cfg := mqtt.Config{
					Addresses: []string{addr}, Version: version, CleanStart: event == "clean start",
				}
				b := u.start(t, cfg, store)
				publishBacklog(t, b, 2)
				u.stallOnce.Store(true)
				u.down.Store(false)
				bridgetest.Eventually(t, "a PUBREL is lost", u.stalled.Load)
				if event == "restart" {
					bridgetest.Stop(t, b)
					b = bridgetest.Start(t, u.bridge(cfg), store)
				} else {
					u.cut()
				}

				got := crossed(t, b, w)
				if event == "reconnect" {
					require.Equal(t, numbers(backlogSize), got)
				}
				for _, payload := range numbers(backlogSize) {
					require.True(t, slices.Contains(got, payload), "%s is missing", payload)
				}
			})
		}
	}
}
