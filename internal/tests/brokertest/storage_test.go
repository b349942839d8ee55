package brokertest

import (
	"context"
	"errors"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/memory"
)

// restarts calls fn with a function that starts a broker. Each call stops the previous broker, and
// uses the same store.
func restarts(t *testing.T, fn func(t *testing.T, restart func() *shoal.Broker)) {
	for name, open := range map[string]func(t *testing.T) func() shoal.Storage{
		"memory": func(*testing.T) func() shoal.Storage {
			s := memory.New()
			return func() shoal.Storage { return s }
		},
		"disk": func(t *testing.T) func() shoal.Storage {
			path := filepath.Join(t.TempDir(), "mqtt.db")
			return func() shoal.Storage { return disk.Open(path, disk.WithNoSync()) }
		},
	} {
		run := func(t *testing.T) {
			store := open(t)
			var b *shoal.Broker
			fn(t, func() *shoal.Broker {
				if b != nil {
					stop(t, b)
				}
				var err error
				b, err = shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store()))
				require.NoError(t, err)
				require.NoError(t, b.Start(t.Context()))
				return b
			})
			stop(t, b)
		}
		t.Run(name, func(t *testing.T) {
			if name == "memory" { // where the broker need not wait for anybody's clock
				synctest.Test(t, run)
			} else {
				run(t)
			}
		})
	}
}

func TestSessionSurvives(t *testing.T) {
	t.Parallel()
	restarts(t, func(t *testing.T, restart func() *shoal.Broker) {
		b := restart()
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.SubscribeWith(&packets.Subscribe{
			Subscriptions: []packets.Subscription{
				{
					TopicFilter: "a/+", QoS: 2, NoLocal: true, RetainAsPublished: true,
					RetainHandling: 2,
				}, {TopicFilter: "gone", QoS: 1},
			},
			Properties: packets.Properties{SubscriptionIdentifiers: []uint32{7}},
		})
		sub.Subscribe(1, "$share/g/s")
		sub.Unsubscribe("gone")
		sub.Disconnect()
		pub := connect(t, b, "pub")
		props := packets.Properties{
			ContentType: packets.Some("x"), ResponseTopic: packets.Some("r"),
			CorrelationData: []byte{}, PayloadFormatIndicator: packets.Some(byte(0)),
			UserProperties: []packets.UserProperty{{Key: "b", Value: "1"}, {Key: "a", Value: "2"}},
		}
		for i := range 50 {
			pub.PublishWith(&packets.Publish{
				QoS: packets.QoS(1 + i%2), Retain: i%2 == 0,
				TopicName: "a/b", Payload: []byte(strconv.Itoa(i)), Properties: props,
			})
		}
		pub.Publish(1, "s", "shared")
		connect(t, b, "passing") // a session that ends with its connection
		b = restart()
		require.Equal(t, 1, b.Metrics().Sessions)
		require.Equal(t, 2, b.Metrics().Subscriptions)
		sub, ack := connectWith(t, b, persistent("sub", false))
		require.True(t, ack.SessionPresent)
		for i := range 50 {
			p := sub.ExpectPublish("a/b", strconv.Itoa(i))
			require.Equal(t, packets.QoS(1+i%2), p.QoS)
			require.Equal(t, i%2 == 0, p.Retain)
			require.False(t, p.Dup)
			require.Equal(t, []uint32{7}, p.Properties.SubscriptionIdentifiers)
			p.Properties.SubscriptionIdentifiers = nil
			require.Equal(t, props, p.Properties)
		}
		sub.ExpectPublish("s", "shared")
		sub.ExpectQuiet()
		sub.Publish(1, "a/own", "no local")
		sub.ExpectQuiet()
		pub = connect(t, b, "pub")
		require.Equal(t, packets.NoMatchingSubscribers, pub.Publish(1, "gone", "m"))
		sub.Disconnect()
		b = restart()
		sub, _ = connectWith(t, b, persistent("sub", false))
		sub.ExpectQuiet() // what was acknowledged is gone
		sub.Disconnect()
		connectWith(t, b, persistent("sub", true))
		b = restart()
		_, ack = connectWith(t, b, persistent("sub", false))
		require.True(t, ack.SessionPresent)
		require.Zero(t, b.Metrics().Subscriptions) // a clean start forgot them
	})
}

// TestQueueLimitsOfAPrincipalSurvive checks that the limits that an Authenticator has set for a
// client apply to its queue after a restart, before the client reconnects.
func TestQueueLimitsOfAPrincipalSurvive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		begin := func() *shoal.Broker {
			return startWith(t, shoal.WithStorage(store), shoal.WithAuthenticator(door{
				enter: func(c *shoal.Credentials) (*shoal.Principal, error) {
					p := &shoal.Principal{Name: c.ClientID}
					if c.ClientID == "small" {
						p.Limits = &shoal.ClientLimits{QueuedMessages: 3}
					}
					return p, nil
				},
			}))
		}
		b := begin()
		sub, _ := connectWith(t, b, persistent("small", true))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		stop(t, b)
		b = begin()
		pub, _ := connectWith(t, b, persistent("pub", true))
		for range 5 {
			pub.Publish(1, "t", "m")
		}
		require.EqualValues(t, 2, b.Metrics().Dropped[shoal.DropQueueFull])
	})
}

// TestMessagesInFlightSurviveForTheirSubscriber checks that messages in flight survive a restart
// with their packet identifiers and states, and are sent to the subscriber and not to the
// publisher.
func TestMessagesInFlightSurviveForTheirSubscriber(t *testing.T) {
	t.Parallel()
	restarts(t, func(t *testing.T, restart func() *shoal.Broker) {
		b := restart()
		p := persistent("sub", true)
		p.Properties.ReceiveMaximum = packets.Some(uint16(4))
		sub, _ := connectWith(t, b, p)
		sub.Manual = true
		sub.Subscribe(2, "t")
		pub, _ := connectWith(t, b, persistent("pub", true))
		for i := range 6 {
			pub.Publish(packets.QoS(1+i%2), "t", strconv.Itoa(i))
		}
		ids := make([]uint16, 6)
		for i := range 4 {
			ids[i] = sub.ExpectPublish("t", strconv.Itoa(i)).PacketID
		}
		sub.Send(&packets.PubRec{PacketID: ids[1]})
		sub.Expect(packets.TypePubRel)
		sub.Send(&packets.PubAck{PacketID: ids[2]})
		ids[4] = sub.ExpectPublish("t", "4").PacketID
		sub.Close()
		for range 2 {
			b = restart()
			pub, ack := connectWith(t, b, persistent("pub", false))
			require.True(t, ack.SessionPresent)
			sub, _ = connectWith(t, b, persistent("sub", false))
			sub.Manual = true
			expect := func(i int, dup bool) {
				m := sub.ExpectPublish("t", strconv.Itoa(i))
				require.Equal(t, dup, m.Dup, i)
				if ids[i] == 0 {
					ids[i] = m.PacketID
				}
				require.Equal(t, ids[i], m.PacketID)
			}
			expect(0, true)
			require.Equal(t, ids[1], mqtttest.Expect[*packets.PubRel](sub).PacketID)
			first := ids[5] == 0
			expect(3, true)
			expect(4, true)
			expect(5, !first)
			sub.ExpectQuiet()
			pub.ExpectQuiet()
		}
		sub.Send(&packets.PubComp{PacketID: ids[1]})
		sub.Quiesce()
		b = restart()
		sub, _ = connectWith(t, b, persistent("sub", false))
		for _, i := range []int{0, 3, 4, 5} {
			sub.ExpectPublish("t", strconv.Itoa(i))
		}
		sub.ExpectQuiet()
	})
}

// slow is a store whose Commits take a moment.
type slow struct{ *run }

func (s slow) Commit(ctx context.Context, ops []shoal.Op) error {
	time.Sleep(10 * time.Millisecond)
	return s.run.Commit(ctx, ops)
}

// TestDupAfterCrashBehindConnect checks that a message has DUP after a restart if the broker was
// killed as soon as the client had connected and received it [MQTT-3.3.1-1].
func TestDupAfterCrashBehindConnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		first := slow{&run{Storage: store}}
		b := start(t, shoal.WithStorage(first))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		connect(t, b, "pub").Publish(1, "t", "m")
		time.Sleep(time.Second)
		sub, _ = connectWith(t, b, persistent("sub", false))
		sub.Manual = true
		require.False(t, sub.ExpectPublish("t", "m").Dup)
		first.killed.Store(true)
		sub, _ = connectWith(t, start(t, shoal.WithStorage(&run{Storage: store})), persistent("sub", false))
		require.True(t, sub.ExpectPublish("t", "m").Dup)
	})
}

// TestReceivedSurvives checks that a QoS 2 message is not published twice if the broker restarts
// during the exchange.
func TestReceivedSurvives(t *testing.T) {
	restarts(t, func(t *testing.T, restart func() *shoal.Broker) {
		b := restart()
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "t")
		sub.Disconnect()
		pub, _ := connectWith(t, b, persistent("pub", true))
		p := &packets.Publish{QoS: 2, PacketID: 9, TopicName: "t", Payload: []byte("m")}
		pub.Send(p)
		pub.Expect(packets.TypePubRec)
		pub.Close()
		b = restart()
		pub, _ = connectWith(t, b, persistent("pub", false))
		p.Dup = true
		pub.Send(p)
		pub.Expect(packets.TypePubRec)
		pub.Send(&packets.PubRel{PacketID: 9})
		require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubComp](pub).ReasonCode)
		pub.Disconnect()
		b = restart()
		pub, _ = connectWith(t, b, persistent("pub", false))
		p.Dup = false
		p.Payload = []byte("another")
		pub.Send(p)
		pub.Expect(packets.TypePubRec)
		sub, _ = connectWith(t, b, persistent("sub", false))
		sub.ExpectPublish("t", "m")
		sub.ExpectPublish("t", "another")
		sub.ExpectQuiet()
	})
}

func TestRetainedSurvives(t *testing.T) {
	t.Parallel()
	restarts(t, func(t *testing.T, restart func() *shoal.Broker) {
		b := restart()
		pub := connect(t, b, "pub")
		for _, payload := range []string{"1", "2"} {
			pub.PublishWith(&packets.Publish{
				QoS: 1, Retain: true, TopicName: "a",
				Payload: []byte(payload),
			})
			pub.PublishWith(&packets.Publish{
				QoS: 2, Retain: true, TopicName: "b",
				Payload: []byte(payload),
			})
		}
		pub.PublishWith(&packets.Publish{QoS: 1, Retain: true, TopicName: "a"})
		b = restart()
		sub := connect(t, b, "sub")
		sub.Subscribe(2, "#")
		p := sub.ExpectPublish("b", "2")
		require.EqualValues(t, 2, p.QoS)
		require.True(t, p.Retain)
		sub.ExpectQuiet()
	})
}

// TestExpiryOverRestart checks that the time during which the broker is stopped counts for expiry
// intervals.
func TestExpiryOverRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		run := func() *shoal.Broker {
			b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store))
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			return b
		}
		b := run()
		for id, expiry := range map[string]uint32{"short": 100, "long": 1000} {
			c, _ := connectWith(t, b, &packets.Connect{
				ClientID:   id,
				Properties: packets.Properties{SessionExpiryInterval: packets.Some(expiry)},
			})
			c.Subscribe(1, id)
			c.Disconnect()
		}
		pub := connect(t, b, "pub")
		pub.PublishWith(&packets.Publish{
			QoS: 1, Retain: true, TopicName: "long",
			Payload:    []byte("expires"),
			Properties: packets.Properties{MessageExpiryInterval: packets.Some(uint32(150))},
		})
		stop(t, b)
		time.Sleep(90 * time.Second) // of the bubble
		b = run()
		require.Equal(t, 2, b.Metrics().Sessions)
		synctest.Sleep(20 * time.Second)
		require.Equal(t, 1, b.Metrics().Sessions)
		require.Equal(t, 1, b.Metrics().RetainedMessages)
		stop(t, b)
		time.Sleep(100 * time.Second)
		b = run()
		require.Zero(t, b.Metrics().RetainedMessages)
		long, ack := connectWith(t, b, &packets.Connect{ClientID: "long"})
		require.True(t, ack.SessionPresent)
		long.ExpectQuiet() // its message has expired
		stop(t, b)
	})
}

// TestClockPutBackOverRestart checks that a session expires after its interval, counted from the
// start at the latest, if the clock was set back.
func TestClockPutBackOverRestart(t *testing.T) {
	store := memory.New()
	run := func(fn func(t *testing.T, b *shoal.Broker)) {
		synctest.Test(t, func(t *testing.T) { // each time from the same moment on
			b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store))
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			fn(t, b)
			stop(t, b)
		})
	}
	run(func(t *testing.T, b *shoal.Broker) {
		time.Sleep(time.Hour)
		c, _ := connectWith(t, b, &packets.Connect{
			ClientID:   "c",
			Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(100))},
		})
		c.Disconnect()
	})
	run(func(t *testing.T, b *shoal.Broker) {
		require.Equal(t, 1, b.Metrics().Sessions)
		time.Sleep(99 * time.Second)
		require.Equal(t, 1, b.Metrics().Sessions)
		time.Sleep(2 * time.Second)
		require.Zero(t, b.Metrics().Sessions)
	})
}

// TestStorageFails checks that messages that cannot be stored are refused, in MQTT 3 by closing the
// connection, and that everything works again afterwards.
func TestStorageFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &gated{Store: memory.New()}
		b := start(t, shoal.WithRefusalCodes(), shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "t")
		sub.Disconnect()
		store.fail(errors.New("disk full"))
		pub := connect(t, b, "pub")
		require.Equal(t, packets.ImplementationSpecificError, pub.Publish(1, "t", "1"))
		require.Equal(t, packets.ImplementationSpecificError, pub.Publish(2, "t", "2"))
		// There is nothing to store for this message.
		require.Equal(t, packets.NoMatchingSubscribers, pub.Publish(1, "nowhere", "m"))
		old := dial(t, b, packets.V311)
		old.Connect(&packets.Connect{ClientID: "old", CleanStart: true})
		old.PublishAsync(&packets.Publish{QoS: 1, TopicName: "t"})
		old.ExpectNothing(time.Minute)
		require.Error(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1}))
		kept, _ := connectWith(t, b, persistent("kept", true))
		require.Equal(t, []packets.ReasonCode{packets.ImplementationSpecificError},
			kept.SubscribeWith(&packets.Subscribe{
				Subscriptions: []packets.Subscription{{TopicFilter: "t", QoS: 1}},
			}).ReasonCodes)
		store.set(nil, nil)
		old.Expect(packets.TypePubAck)
		require.Equal(t, packets.Success, pub.Publish(2, "t", "last"))
		sub, _ = connectWith(t, b, persistent("sub", false))
		for p := mqtttest.Expect[*packets.Publish](sub); string(p.Payload) != "last"; {
			p = mqtttest.Expect[*packets.Publish](sub)
		}
	})
}
