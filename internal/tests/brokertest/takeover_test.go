package brokertest

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// onPublishing is a PublishInterceptor that gets the context.
type onPublishing func(context.Context, *shoal.PublishEvent) error

func (f onPublishing) InterceptPublish(ctx context.Context, e *shoal.PublishEvent) error {
	return f(ctx, e)
}

// TestTakeoverOfABusyReader checks that a client can reconnect soon whatever the goroutine of its
// old connection is doing. The context of a running hook ends. If the hook ignores this, its
// message is neither routed nor acknowledged.
func TestTakeoverOfABusyReader(t *testing.T) {
	for name, deaf := range map[string]bool{
		"hook that looks at ctx": false,
		"hook that does not":     true,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := start(t, shoal.WithHook(onPublishing(func(ctx context.Context,
					e *shoal.PublishEvent,
				) error {
					switch {
					case e.Message.TopicName != "slow":
					case deaf:
						time.Sleep(time.Minute)
					default:
						<-ctx.Done()
					}
					return nil
				})))
				watch := connect(t, b, "watch")
				watch.Subscribe(1, "#")
				old := connect(t, b, "c")
				old.Send(&packets.Publish{TopicName: "slow", QoS: 1, PacketID: 1})
				old.Send(&packets.Publish{TopicName: "behind", QoS: 0})
				synctest.Wait()
				began := time.Now()
				again := connect(t, b, "c")
				require.LessOrEqual(t, time.Since(began), 2*time.Second)
				again.Publish(1, "new", "")
				time.Sleep(2 * time.Minute)
				watch.ExpectPublish("new", "")
				watch.ExpectQuiet()
			})
		})
	}
}

// TestNoConnAckBeforeTheOldConnectionHasEnded checks that a client that reconnects during a
// shutdown gets no CONNACK as long as its old connection may still send something [MQTT-3.1.4-3].
func TestNoConnAckBeforeTheOldConnectionHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		b, err := shoal.New(shoal.WithAnonymous(),
			shoal.WithHook(onPublish(func(*shoal.PublishEvent) error {
				<-release
				return nil
			})))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		old := connect(t, b, "c")
		old.Send(&packets.Publish{TopicName: "t"})
		again := dial(t, b, packets.V5)
		again.Send(&packets.Connect{ProtocolVersion: packets.V5, ClientID: "c", CleanStart: true})
		synctest.Wait() // it waits for the old connection
		stopped := make(chan error, 1)
		go func() { stopped <- b.Shutdown(context.Background()) }()
		answer, ok := again.Expect(packets.TypeConnAck).(*packets.ConnAck)
		require.True(t, ok)
		require.Equal(t, packets.ServerUnavailable, answer.ReasonCode)
		close(release)
		require.NoError(t, <-stopped)
	})
}

// TestTakeoverWhileRetainedMessagesAreSent checks that a client can reconnect at once although it
// does not read its retained messages.
func TestTakeoverWhileRetainedMessagesAreSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithLimits(shoal.Limits{OutboxBytes: 10_000}))
		pub := connect(t, b, "pub")
		for i := range 300 {
			pub.PublishWith(&packets.Publish{
				TopicName: "r/" + strconv.Itoa(i), Retain: true,
				Payload: make([]byte, 1000),
			})
		}
		pub.Quiesce()
		old := connect(t, b, "c")
		old.Send(&packets.Subscribe{
			PacketID:      1,
			Subscriptions: []packets.Subscription{{TopicFilter: "r/#"}},
		})
		synctest.Wait()
		began := time.Now()
		connect(t, b, "c")
		require.LessOrEqual(t, time.Since(began), 100*time.Millisecond)
	})
}

// TestIdleClientWithAFullJournal checks that the PINGREQs of a client that publishes nothing are
// answered while the journal is full because the store does not respond.
func TestIdleClientWithAFullJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := stuckStore{memory.New(), stuck{make(chan struct{})}, "Commit", make(chan struct{})}
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store),
			shoal.WithLimits(shoal.Limits{QueuedBytes: 256 << 20}))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		idle, pub := connect(t, b, "idle"), connect(t, b, "pub")
		idle.Subscribe(1, "idle")
		close(store.now)
		full := false
		for i := uint16(1); i < 100 && !full; i++ { // until it is read no further
			p := &packets.Publish{TopicName: "t", QoS: 1, PacketID: i, Payload: make([]byte, 1<<20)}
			full = pub.TrySend(encoded(t, packets.V5, p)) != nil
		}
		require.True(t, full)
		synctest.Wait()
		began := time.Now()
		for range 3 {
			idle.Send(&packets.PingReq{})
			idle.Expect(packets.TypePingResp)
		}
		require.LessOrEqual(t, time.Since(began), time.Millisecond)
		close(store.release)
		stop(t, b)
	})
}

// TestKeepAliveOfABusyReader checks that a client that sends PINGREQs in time stays connected
// although its messages are processed slowly [MQTT-3.1.2-22].
func TestKeepAliveOfABusyReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithHook(onPublish(func(*shoal.PublishEvent) error {
			time.Sleep(14 * time.Second)
			return nil
		})))
		cl, _ := connectWith(t, b, &packets.Connect{ClientID: "c", CleanStart: true, KeepAlive: 4})
		cl.Timeout = time.Minute
		cl.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: 1})
		for range 16 {
			cl.Send(&packets.PingReq{})
			time.Sleep(time.Second)
		}
		cl.Expect(packets.TypePubAck)
		for range 16 {
			cl.Expect(packets.TypePingResp)
		}
		began := time.Now()
		cl.ExpectDisconnect(packets.KeepAliveTimeout)
		require.InDelta(t, 5, time.Since(began).Seconds(), 0.1,
			"after one and a half times the Keep Alive, of which a second has passed")
	})
}

// TestKeepAliveOfAPacketThatArrives checks that a packet may take longer than the Keep Alive as
// long as it arrives at a reasonable speed. If it arrives too slowly or not completely, the
// connection is closed.
func TestKeepAliveOfAPacketThatArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		begin := func() (*mqtttest.Client, []byte) {
			cl, _ := connectWith(t, b, &packets.Connect{
				ClientID: "c", CleanStart: true,
				KeepAlive: 2,
			})
			return cl, encoded(t, packets.V5, &packets.Publish{
				TopicName: "t", QoS: 1, PacketID: 1,
				Payload: bytes.Repeat([]byte("x"), 100_000),
			})
		}
		cl, p := begin()
		for len(p) > 0 { // 20 kB/s
			n := min(2000, len(p))
			cl.SendRaw(p[:n])
			p = p[n:]
			time.Sleep(100 * time.Millisecond)
		}
		cl.Expect(packets.TypePubAck)

		cl, p = begin()
		began := time.Now()
		for i := 0; cl.TrySend(p[i:i+1]) == nil; i++ {
			time.Sleep(time.Second)
			require.Less(t, time.Since(began), 6*time.Second, "a dribbler lives on")
		}

		cl, p = begin()
		cl.SendRaw(p[:50_000])
		began = time.Now()
		cl.ExpectDisconnect(packets.KeepAliveTimeout)
		require.InDelta(t, 3, time.Since(began).Seconds(), 0.1)
	})
}

// TestWriteTimeoutCountsProgress checks that a client that reads slowly stays connected, even if
// the buffer of the kernel is so full that no write succeeds. A client that does not read is
// disconnected.
func TestWriteTimeoutCountsProgress(t *testing.T) {
	longtest.Only(t, "seconds of real time")
	t.Parallel()
	ended := make(chan shoal.DisconnectedEvent, 1)
	b := start(t, shoal.WithListen("tcp://127.0.0.1:0"),
		shoal.WithLimits(shoal.Limits{WriteTimeout: 1500 * time.Millisecond}),
		shoal.WithHook(onDisconnected(func(e shoal.DisconnectedEvent) {
			if e.Client.ClientID == "slow" {
				ended <- e
			}
		})))
	conn, err := net.Dial("tcp", b.Addrs()[0].String())
	require.NoError(t, err)
	require.NoError(t, conn.(*net.TCPConn).SetReadBuffer(256<<10))
	slow := mqtttest.New(t, conn, packets.V5)
	slow.Connect(&packets.Connect{ClientID: "slow", CleanStart: true})
	slow.Subscribe(1, "t")
	require.NoError(t, conn.SetReadDeadline(time.Time{})) // Subscribe has left one
	stop, stopped := make(chan struct{}), make(chan struct{})
	// It reads a megabyte a second by the clock, so it catches up after it was not scheduled.
	go func() {
		defer close(stopped)
		buf := make([]byte, 25_000)
		for read, began := 0, time.Now(); ; {
			n, err := conn.Read(buf)
			if err != nil {
				return
			}
			read += n
			select {
			case <-stop:
				return
			case <-time.After(time.Duration(read)*time.Microsecond - time.Since(began)):
			}
		}
	}()
	pub := connect(t, b, "pub")
	for range 9 {
		pub.Publish(1, "t", strings.Repeat("x", 2<<20))
	}
	began := time.Now()
	select {
	case e := <-ended:
		t.Fatalf("cut off after %v: %v", time.Since(began), e.Err)
	case <-time.After(5 * time.Second):
	}
	close(stop)
	<-stopped
	began = time.Now()
	<-ended
	require.Less(t, time.Since(began), 20*time.Second)
}

// overTCP returns a client with a TCP connection, before its CONNECT.
func overTCP(t testing.TB, b *shoal.Broker, v packets.Version) *mqtttest.Client {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", b.Addrs()[0].String())
	require.NoError(t, err)
	return mqtttest.New(t, conn, v)
}

// encoded returns packets as bytes, so that they are sent with one write.
func encoded(t testing.TB, v packets.Version, list ...packets.Packet) (b []byte) {
	t.Helper()
	for _, p := range list {
		var err error
		b, err = packets.Append(b, p, v)
		require.NoError(t, err)
	}
	return b
}

// onPublished is a PublishObserver.
type onPublished func(shoal.PublishedEvent)

func (f onPublished) Published(e shoal.PublishedEvent) { f(e) }

// TestTakeoverDrainsTheOldConnection checks that the broker handles everything that a client has
// sent before it accepts the client's next connection. After a DISCONNECT, the will is not
// published, and the session ends if it should [MQTT-3.1.4-3] [MQTT-3.14.4-3].
func TestTakeoverDrainsTheOldConnection(t *testing.T) {
	for _, v := range []packets.Version{packets.V311, packets.V5} {
		t.Run(fmt.Sprint(v), func(t *testing.T) {
			var wills, routed atomic.Int64
			b := start(t, shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithHook(
				onWill(func(*shoal.PublishEvent) error { wills.Add(1); return nil }),
				onPublished(func(shoal.PublishedEvent) { routed.Add(1) }),
			))
			lost, unretained, subscribed, present := 0, 0, 0, 0
			const tries = 300
			for i := range tries {
				id, said := fmt.Sprint("c", i), fmt.Sprint(i)
				cl := overTCP(t, b, v)
				cl.Connect(&packets.Connect{
					ClientID: id, CleanStart: true,
					Will: &packets.Will{TopicName: "will", Payload: []byte("gone")},
				})
				cl.Subscribe(1, "other", "mine")
				before := routed.Load()
				cl.SendRaw(encoded(t, v,
					&packets.Publish{TopicName: "said", Payload: []byte(said)},
					&packets.Publish{TopicName: "said", QoS: 1, PacketID: 9, Payload: []byte(said)},
					&packets.Publish{TopicName: "kept", Retain: true, Payload: []byte(said)},
					&packets.Unsubscribe{PacketID: 10, TopicFilters: []string{"mine"}},
					&packets.Disconnect{},
				))
				cl.Close()
				again := overTCP(t, b, v)
				if again.Connect(&packets.Connect{ClientID: id}).SessionPresent {
					present++
				}
				if routed.Load() != before+3 {
					lost++
				}
				if m, err := b.Retained("kept"); err != nil || len(m) != 1 ||
					string(m[0].Payload) != said {
					unretained++
				}
				if b.Metrics().Subscriptions != 0 {
					subscribed++
				}
				again.Disconnect()
			}
			require.Zero(t, wills.Load(), "wills published")
			require.Zero(t, lost, "messages lost")
			require.Zero(t, unretained, "retained messages not kept")
			require.Zero(t, subscribed, "subscriptions left")
			require.Zero(t, present, "sessions present that had ended")
		})
	}
}
