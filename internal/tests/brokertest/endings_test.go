package brokertest

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/packets"
)

// These tests are about how connections end. Each runs on all transports.

// TestBehaviourOnAllTransports runs the cases that need no virtual time. The quick form has those
// about takeovers.
func TestBehaviourOnAllTransports(t *testing.T) {
	groups := longtest.Or(t, []string{"takeover"},
		[]string{"takeover", "will", "connect", "session", "malformed", "refused", "packet size"})
	onEachTransport(t, func(t *testing.T, transport string) {
		for _, c := range behaviourtest.Cases() {
			if group, _, _ := strings.Cut(c.Name, "/"); !c.Timed && slices.Contains(groups, group) {
				t.Run(c.Name, func(t *testing.T) { c.Run(t, reach(t, transport, c.BrokerOptions()...)) })
			}
		}
	})
}

// TestTimedBehaviourOfWebSocketInTurns runs the cases about Keep Alive and wills, which
// TestBehaviourWebSocket runs with a goroutine.
func TestTimedBehaviourOfWebSocketInTurns(t *testing.T) {
	t.Parallel()
	for _, c := range behaviourtest.Cases() {
		if group, _, _ := strings.Cut(c.Name, "/"); !c.Timed || group != "will" && group != "connect" {
			continue
		}
		t.Run(c.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, dial := inMemory(t)
				l = listen.WebSocket(writingTurns{turnListener{l}}, "/mqtt", listen.WebSocketOptions{})
				b := startWith(t, append(c.BrokerOptions(), shoal.WithListener(l))...)
				c.Run(t, over{one{b}, func(ctx context.Context) (net.Conn, error) {
					return mqtttest.DialWebSocket(ctx, "ws://broker/mqtt", dial)
				}})
			})
		})
	}
}

func device(id string, keepAlive uint16) *packets.Connect {
	return &packets.Connect{
		ClientID: id, CleanStart: true, KeepAlive: keepAlive,
		Will: &packets.Will{TopicName: "will", Payload: []byte(id)},
	}
}

// leave sends a DISCONNECT, and a close frame if the transport has one, after what first sends. All
// of it arrives at once.
func (v *visit) leave(t *testing.T, first func()) (size int) {
	t.Helper()
	size, err := v.link.Conn.Write(v.link.Collect(func() {
		first()
		v.Send(&packets.Disconnect{})
		if v.stream != nil {
			_, _ = io.WriteString(v.stream, mqtttest.CloseFrame) // to memory
		}
	}))
	require.NoError(t, err)
	return size
}

// [MQTT-3.14.4-3]
func TestDisconnectTogetherWithTheEndOfTheStream(t *testing.T) {
	rounds := longtest.Or(t, 10, 300)
	onEachTransport(t, func(t *testing.T, transport string) {
		ended := make(chan error, 1)
		r := reach(t, transport, shoal.WithAnonymous(),
			shoal.WithHook(onDisconnected(func(e shoal.DisconnectedEvent) { ended <- e.Err })))
		for range rounds {
			v := r.open(t)
			v.Connect(device("c", 0))
			v.leave(t, func() { v.Publish(0, "t", "last") })
			_ = v.link.Close() // a client of WebSocket closes it itself when the broker answers
			require.NoError(t, <-ended)
		}
	})
}

// busyReader returns a broker and a client with a will, whose reader is in a hook until proceed is
// called. watch has subscribed to the will and to "said".
func busyReader(t *testing.T, transport string) (_ *reached, v *visit, watch *mqtttest.Client,
	proceed func(),
) {
	t.Helper()
	entered, release := make(chan struct{}), make(chan struct{})
	r := reach(t, transport, shoal.WithAnonymous(),
		shoal.WithHook(onPublished(func(e shoal.PublishedEvent) {
			if e.Message.TopicName == "busy" {
				close(entered)
				<-release
			}
		})))
	proceed = sync.OnceFunc(func() { close(release) })
	t.Cleanup(proceed)
	watch = connect(t, r.b, "watch")
	watch.Subscribe(0, "will", "said")
	v = r.open(t)
	v.Connect(device("c", 0))
	v.Subscribe(0, "news")
	v.Publish(0, "busy", "")
	<-entered
	return r, v, watch, proceed
}

func TestTakeoverReadsALargeMessageThatWaits(t *testing.T) {
	onEachTransport(t, func(t *testing.T, transport string) {
		r, old, watch, proceed := busyReader(t, transport)
		large := strings.Repeat("x", 40_000)
		r.awaitUnread(t, old.leave(t, func() { old.Publish(0, "said", large) }))
		again := dial(t, r.b, packets.V5)
		again.Send(&packets.Connect{ClientID: "c", CleanStart: true})
		time.Sleep(50 * time.Millisecond) // if the takeover has not begun, the test only shows less
		proceed()
		again.Expect(packets.TypeConnAck)
		watch.ExpectPublish("said", large)
		watch.ExpectQuiet()
	})
}

// A client that leaves without reading makes the broker's next write fail. What it has sent counts
// nevertheless.
func TestFailedWriteDoesNotHideADisconnect(t *testing.T) {
	onEachTransport(t, func(t *testing.T, transport string) {
		r, v, watch, proceed := busyReader(t, transport)
		r.awaitUnread(t, v.leave(t, func() { v.Publish(0, "said", "last") }))
		require.NoError(t, v.link.Close())
		for range 10 {
			watch.Publish(1, "news", "m")
			time.Sleep(time.Millisecond)
		}
		proceed()
		watch.ExpectPublish("said", "last")
		connect(t, r.b, "c")
		watch.ExpectQuiet()
	})
}

// A packet that takes longer than the Keep Alive keeps its connection, also within one frame or one
// record. Afterwards, silence ends it [MQTT-3.1.2-22].
func TestKeepAliveCountsBytesThatArrive(t *testing.T) {
	longtest.Only(t, "it waits twice for a Keep Alive")
	onAllTransports(t, func(t *testing.T, transport string) {
		sendSlowPacket(t, reach(t, transport, shoal.WithAnonymous()))
	})
}

// The same in virtual time, for the layers of the broker's own listeners.
func TestKeepAliveCountsBytesThatArriveInMemory(t *testing.T) {
	readers := map[string]func(net.Listener) net.Listener{
		"with a goroutine": func(l net.Listener) net.Listener { return l },
		"in turns":         func(l net.Listener) net.Listener { return writingTurns{turnListener{l}} },
	}
	for _, scheme := range []string{"tcp", "tls", "ws", "wss"} {
		for reader, wrap := range readers {
			t.Run(scheme+" "+reader, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { sendSlowPacket(t, reachInMemory(t, scheme, wrap)) })
			})
		}
	}
}

// sendSlowPacket sends one packet in 20 parts and 8 seconds, on a connection that may be silent for
// 6 seconds. Then it is silent.
func sendSlowPacket(t *testing.T, r *reached) {
	t.Helper()
	// The broker does not see the records of a tls.Conn that the program has made.
	r.tls.DynamicRecordSizingDisabled = r.owner == "" || r.owner == "proxy"
	v := r.open(t)
	v.Timeout = 12 * time.Second // twice the silence
	v.Connect(device("c", 4))
	p := &packets.Publish{TopicName: "t", QoS: 1, Payload: make([]byte, 15_000)}
	for part := range slices.Chunk(v.link.Collect(func() { v.PublishAsync(p) }), 750) {
		time.Sleep(400 * time.Millisecond)
		_, err := v.link.Conn.Write(part)
		require.NoError(t, err)
	}
	v.Published(p)
	v.ExpectDisconnect(packets.KeepAliveTimeout)
}

// The deadline of a write that had to wait does not end the connection later.
func TestWriteTimeoutEndsWithTheWrite(t *testing.T) {
	longtest.Only(t, "it fills the buffers of the sockets, and waits for the timeout")
	const timeout = 3 * time.Second
	onAllTransports(t, func(t *testing.T, transport string) {
		r := reach(t, transport, shoal.WithAnonymous(),
			shoal.WithLimits(shoal.Limits{WriteTimeout: timeout}))
		v := r.open(t)
		v.Timeout = time.Minute
		v.Connect(device("c", 0))
		v.Subscribe(1, "t")
		large := strings.Repeat("x", 8<<20)
		v.Publish(1, "t", large)
		v.ExpectPublish("t", large)
		time.Sleep(timeout + time.Second)
		v.ExpectQuiet()
	})
}

// A device that sleeps reads nothing. It keeps its connection for as long as its Keep Alive allows,
// unless the program has set a WriteTimeout.
func TestWriteTimeoutFollowsTheKeepAlive(t *testing.T) {
	for name, c := range map[string]struct {
		keepAlive uint16
		set, want time.Duration
	}{
		"long Keep Alive": {keepAlive: 1200, want: 1800 * time.Second},
		"no Keep Alive":   {want: 30 * time.Second},
		"set":             {keepAlive: 1200, set: 30 * time.Second, want: 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := start(t, shoal.WithLimits(shoal.Limits{WriteTimeout: c.set}))
				require.NoError(t, b.SetLimits(b.Limits()), "this changes nothing")
				watch := connect(t, b, "watch")
				watch.Subscribe(0, "will")
				sleeper, _ := connectWith(t, b, device("device", c.keepAlive))
				sleeper.Subscribe(0, "t")
				watch.Publish(1, "t", strings.Repeat("x", 2<<20))
				watch.ExpectNothing(c.want - time.Second)
				watch.ExpectPublish("will", "device")
			})
		})
	}
}
