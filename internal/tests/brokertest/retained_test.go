package brokertest

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// slowLink is the client's end of a connection with a limited number of bytes per second.
type slowLink struct {
	net.Conn
	rate int
}

func (l slowLink) Read(b []byte) (int, error) {
	n, err := l.Conn.Read(b[:min(len(b), l.rate)])
	time.Sleep(time.Duration(n) * time.Second / time.Duration(l.rate))
	return n, err
}

// keep publishes n retained messages to topics below r/.
func keep(t *testing.T, b *shoal.Broker, n, size int) {
	t.Helper()
	pub := connect(t, b, "pub")
	for i := range n {
		pub.PublishWith(&packets.Publish{
			TopicName: "r/" + strconv.Itoa(i), QoS: 1, Retain: true,
			Payload: make([]byte, size),
		})
	}
	pub.Disconnect()
}

// dropped returns the number of messages that were dropped because a queue was full.
func dropped(b *shoal.Broker) uint64 { return b.Metrics().Dropped[shoal.DropQueueFull] }

// sendSubscribes sends a SUBSCRIBE for each filter, and acknowledges no messages.
func sendSubscribes(c *mqtttest.Client, qos packets.QoS, filters ...string) {
	c.Manual = true
	for i, f := range filters {
		c.Send(&packets.Subscribe{
			PacketID:      uint16(i + 1),
			Subscriptions: []packets.Subscription{{TopicFilter: f, QoS: qos}},
		})
	}
	for range filters {
		c.Expect(packets.TypeSubAck)
	}
	synctest.Wait()
}

// takeAll acknowledges and returns all messages of a client until no more arrive.
func takeAll(c *mqtttest.Client) (all []*packets.Publish) {
	for {
		synctest.Wait()
		c.Send(&packets.PingReq{})
		c.Expect(packets.TypePingResp)
		some := c.Stashed()
		if len(some) == 0 {
			return all
		}
		for _, p := range some {
			c.Send(&packets.PubAck{PacketID: p.PacketID})
		}
		all = append(all, some...)
	}
}

// TestSlowClientGetsAllRetainedMessages checks that a client that needs a long time for each
// retained message gets all of them.
func TestSlowClientGetsAllRetainedMessages(t *testing.T) {
	for qos := range packets.QoS(3) {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := start(t)
				keep(t, b, 4, 6<<20)
				conn, err := b.Dial(t.Context())
				require.NoError(t, err)
				sub := mqtttest.New(t, conn, packets.V5)
				sub.Connect(&packets.Connect{ClientID: "sub", CleanStart: true})
				sub.Send(&packets.Subscribe{
					PacketID:      1,
					Subscriptions: []packets.Subscription{{TopicFilter: "r/#", QoS: qos}},
				})
				require.NoError(t, conn.SetReadDeadline(time.Time{}))
				// Each message takes a minute.
				_, err = io.CopyN(io.Discard, slowLink{conn, 100 << 10}, 4*6<<20)
				require.NoError(t, err)
			})
		})
	}
}

// TestRetainedMessagesUnderLiveTraffic checks that a client gets all retained messages while it
// also gets many others.
func TestRetainedMessagesUnderLiveTraffic(t *testing.T) {
	for qos := range packets.QoS(3) {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := start(t, shoal.WithLimits(shoal.Limits{
					OutboxBytes: 10_000,
					QoS0Bytes:   20_000,
				}))
				keep(t, b, 4000, 100)
				sub := connect(t, b, "sub")
				sub.Subscribe(qos, "live")
				pub := connect(t, b, "live")
				over, ended := make(chan struct{}), make(chan struct{})
				go func() {
					defer close(ended)
					for {
						select {
						case <-over:
							return
						case <-time.After(time.Millisecond):
							pub.Send(&packets.Publish{
								TopicName: "live",
								Payload:   make([]byte, 1000),
							})
						}
					}
				}()
				sub.Send(&packets.Subscribe{
					PacketID:      9,
					Subscriptions: []packets.Subscription{{TopicFilter: "r/#", QoS: qos}},
				})
				got := make(map[string]bool)
				retained := 0
				for retained < 4000 {
					p, ok := sub.Next().(*packets.Publish)
					if ok && p.Retain {
						require.False(t, got[p.TopicName])
						got[p.TopicName] = true
						retained++
					}
					time.Sleep(time.Millisecond)
				}
				close(over)
				<-ended
			})
		})
	}
}

// TestRetainedMessagesAreNotAllQueued checks that a client that sends very many SUBSCRIBEs gets the
// retained messages for each of them, and that its queue stays within its limits.
func TestRetainedMessagesAreNotAllQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithLimits(shoal.Limits{
			QueuedMessages: 100, QueuedBytes: 1 << 20,
			InFlight: 10,
		}))
		keep(t, b, 2000, 100)
		sub := connect(t, b, "sub")
		var filters []string
		for i := range 100 {
			filters = append(filters, "r/#")
			if i%2 == 0 {
				filters[i] = "+/" + strconv.Itoa(i)
			}
		}
		filters = append(filters, "r/+")
		sendSubscribes(sub, 1, filters...)
		require.LessOrEqual(t, b.Metrics().QueuedBytes, int64(100_000))
		all := takeAll(sub)
		require.Len(t, all, 51*2000+50)
		for _, p := range all {
			require.True(t, p.Retain)
		}
		require.Zero(t, dropped(b))
	})
}

// TestRetainedMessagesOfAClientThatGoesAway checks that a client with a persistent session that
// disconnects too early gets its remaining retained messages later, as far as they fit into its
// queue. The others count as dropped.
func TestRetainedMessagesOfAClientThatGoesAway(t *testing.T) {
	for name, c := range map[string]struct {
		limit, lost int
	}{"with room": {1000, 0}, "with a short queue": {100, 400}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := start(t, shoal.WithLimits(shoal.Limits{QueuedMessages: c.limit, InFlight: 10}))
				keep(t, b, 500, 100)
				sub, _ := connectWith(t, b, persistent("sub", true))
				sendSubscribes(sub, 1, "r/#")
				sub.Close()
				synctest.Wait()
				require.EqualValues(t, c.lost, dropped(b))
				sub, _ = connectWith(t, b, persistent("sub", false))
				sub.Manual = true
				require.Len(t, takeAll(sub), 500-c.lost)
			})
		})
	}
}

// TestRetainedMessageThatIsReplacedMeanwhile checks that a slow client never gets an old retained
// message after a newer one of the same topic, and gets each message once.
func TestRetainedMessageThatIsReplacedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithLimits(shoal.Limits{InFlight: 1}))
		keep(t, b, 200, 100)
		sub := connect(t, b, "sub")
		sendSubscribes(sub, 1, "r/+", "+/100", "r/#")
		pub := connect(t, b, "pub")
		for range 5000 { // more than is recorded of what comes live
			pub.Publish(1, "r/live/x", "")
		}
		for i := range 200 {
			pub.PublishWith(&packets.Publish{
				TopicName: "r/" + strconv.Itoa(i), QoS: 1,
				Retain: true, Payload: []byte("new"),
			})
		}
		pub.Disconnect()
		last := make(map[string]string)
		for _, p := range takeAll(sub) {
			require.NotEqual(t, "new", last[p.TopicName], "%s: nothing comes after the new one",
				p.TopicName)
			last[p.TopicName] = string(p.Payload)
		}
		delete(last, "r/live/x")
		require.Len(t, last, 200)
		for topic, payload := range last {
			require.Equal(t, "new", payload, topic)
		}
	})
}

// TestRetainedMessagesEndWithTheSubscription checks that no further retained messages are sent
// after an UNSUBSCRIBE.
func TestRetainedMessagesEndWithTheSubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithLimits(shoal.Limits{InFlight: 10}))
		keep(t, b, 500, 100)
		sub := connect(t, b, "sub")
		sendSubscribes(sub, 1, "r/#")
		sub.Unsubscribe("r/#")
		require.Less(t, len(takeAll(sub)), 100)
	})
}

// TestProgramGetsAllRetainedMessages checks that a subscription of the program gets all retained
// messages, even if there are many more than fit into its buffer, and then newer messages. It gets
// each of them once, although several filters match and some are published at the same time.
// Time is virtual, because the next values of $SYS would not fit into the buffer.
func TestProgramGetsAllRetainedMessages(t *testing.T) {
	synctest.Test(t, programGetsAllRetainedMessages)
}

func programGetsAllRetainedMessages(t *testing.T) {
	b := start(t)
	retain := func(topic, payload string) {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: topic, Payload: []byte(payload), Retain: true,
		}))
	}
	const many = 3000
	for i := range many {
		retain("r/"+strconv.Itoa(i), "old")
	}
	sub, err := b.Subscribe(t.Context(), []string{"r/#", "r/+", "$SYS/#", "$SYS/broker/uptime"},
		shoal.SubscribeOptions{Buffer: 10})
	require.NoError(t, err)
	retain("r/0", "new")
	got := make(map[string]string)
	for got["r/0"] == "" { // it comes after the retained messages
		m, err := sub.Next(t.Context())
		require.NoError(t, err)
		require.Empty(t, got[m.TopicName], "%s again", m.TopicName)
		got[m.TopicName] = string(m.Payload)
	}
	require.Greater(t, len(got), many)
	require.Equal(t, "new", got["r/0"])
	require.Equal(t, "old", got["r/2999"])
	require.Zero(t, b.Metrics().Dropped[shoal.DropQueueFull])
}
