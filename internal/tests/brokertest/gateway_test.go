package brokertest

import (
	"context"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// countingAuthorizer allows everything.
type countingAuthorizer struct {
	benchAuthorizer
	asked atomic.Int64
}

func (a *countingAuthorizer) Authorize(context.Context, *shoal.AccessRequest) error {
	a.asked.Add(1)
	return nil
}

func TestGatewayIsAuthorizedOnceForEachTopic(t *testing.T) {
	longtest.Only(t, "it publishes to 48,000 topics three times")
	synctest.Test(t, func(t *testing.T) {
		a := new(countingAuthorizer)
		gateway := connect(t, startWith(t, shoal.WithAuthenticator(a)), "gateway")
		publish := func(topics int) (asked int) {
			a.asked.Store(0)
			for i := range topics {
				gateway.Publish(1, "site/device"+strconv.Itoa(i)+"/state", "on")
			}
			return int(a.asked.Load())
		}
		require.Equal(t, 500, publish(500))
		require.Zero(t, publish(500))
		publish(48_000)
		require.Greater(t, publish(48_000), 24_000, "the cache has a limit")
		require.Less(t, publish(48_000), 36_000, "a full cache keeps its decisions for the next round")
	})
}

// The messages and acknowledgements of packets that arrive together are written together. An
// interceptor that waits holds the earlier ones back for a moment only.
func TestSlowInterceptorHoldsNoEarlierMessageBack(t *testing.T) {
	const messages = 100
	for name, took := range map[string]func(i int) time.Duration{
		"one blocks":   func(i int) time.Duration { return time.Duration(min(i, 1)) * time.Second },
		"all are slow": func(int) time.Duration { return 300 * time.Microsecond },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var passed [messages]atomic.Int64
				b := start(t, shoal.WithHook(onPublish(func(e *shoal.PublishEvent) error {
					i := int(e.PacketID) - 1
					time.Sleep(took(i))
					passed[i].Store(time.Now().UnixNano())
					return nil
				})))
				sub, pub := connect(t, b, "sub"), connect(t, b, "pub")
				sub.Subscribe(0, "t")
				var burst []byte
				for i := range messages {
					p := packets.Publish{
						TopicName: "t", QoS: 1, PacketID: uint16(i + 1), Payload: []byte(strconv.Itoa(i)),
					}
					var err error
					burst, err = p.Append(burst, packets.V5)
					require.NoError(t, err)
				}
				pub.SendRaw(burst)
				for i := range messages {
					sub.ExpectPublish("t", strconv.Itoa(i))
					require.Equal(t, uint16(i+1), pub.Expect(packets.TypePubAck).(*packets.PubAck).PacketID)
					require.Less(t, time.Since(time.Unix(0, passed[i].Load())), 2*time.Millisecond)
				}
			})
		})
	}
}

// countedConn counts the writes of the broker.
type countedConn struct {
	net.Conn
	writes atomic.Int64
}

func (c *countedConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// writesFor returns the number of writes in which a subscriber gets the messages of publish.
func writesFor(t *testing.T, b *shoal.Broker, messages int, publish func()) int {
	t.Helper()
	near, far := net.Pipe()
	counted := &countedConn{Conn: far}
	go func() { _ = b.ServeConn(counted) }() // the test fails without it
	sub := mqtttest.New(t, near, packets.V5)
	defer sub.Close()
	sub.Connect(&packets.Connect{ClientID: "sub", CleanStart: true})
	sub.Subscribe(0, "#")
	synctest.Wait()
	counted.writes.Store(0)
	go publish()
	for i := range messages {
		sub.ExpectPublish(strconv.Itoa(i), "")
	}
	return int(counted.writes.Load())
}

// quickHooks take just long enough that a write could happen meanwhile.
type quickHooks struct{ benchAuthorizer }

func (quickHooks) Authorize(context.Context, *shoal.AccessRequest) error {
	time.Sleep(time.Microsecond)
	return nil
}

func (quickHooks) InterceptPublish(context.Context, *shoal.PublishEvent) error {
	time.Sleep(time.Microsecond)
	return nil
}

func TestQuickHooksLetMessagesShareTheirWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startWith(t, shoal.WithAuthenticator(quickHooks{}), shoal.WithHook(quickHooks{}))
		var together []byte
		for i := range 50 {
			var err error
			together, err = (&packets.Publish{TopicName: strconv.Itoa(i)}).Append(together, packets.V5)
			require.NoError(t, err)
		}
		pub := connect(t, b, "pub")
		require.Equal(t, 1, writesFor(t, b, 50, func() { pub.SendRaw(together) }))
	})
}

// hostKeeper is a bridge that only gives its host to the test.
type hostKeeper chan *shoal.BridgeHost

func (hostKeeper) Name() string           { return "keeper" }
func (hostKeeper) Bind(*shoal.BridgeHost) {}

func (k hostKeeper) Run(ctx context.Context, h *shoal.BridgeHost) error {
	k <- h
	<-ctx.Done()
	return ctx.Err()
}

func TestMessagesOfABurstShareTheirWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keeper := make(hostKeeper, 1)
		b := start(t, shoal.WithBridge(keeper), shoal.WithMemoryOnly())
		host := <-keeper
		time.Sleep(time.Minute) // messages first wait for the bridge to subscribe
		var incoming outbox.Burst
		publish := func() {
			for i := range 50 {
				err := host.PublishAsync(outbox.WithBurst(t.Context(), &incoming),
					shoal.Message{TopicName: strconv.Itoa(i)}, func(error) {})
				if err != nil {
					t.Error(err)
				}
				time.Sleep(time.Microsecond)
			}
		}
		began := time.Now()
		require.Equal(t, 1, writesFor(t, b, 50, func() { publish(); incoming.Flush() }))
		require.Less(t, time.Since(began), outbox.MaxBurstDelay)
		require.Equal(t, 1, writesFor(t, b, 50, publish), "a bridge that waits holds nothing back")
	})
}
