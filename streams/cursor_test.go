package streams_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

func TestLimitsOfQueuesCostAReaderNothing(t *testing.T) {
	longtest.SingleIfQuick(t)
	for name, limit := range map[string]shoal.Option{
		"total":       shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: 60 << 10}),
		"drop-oldest": shoal.WithLimits(shoal.Limits{QueuedMessages: 600, WhenFull: shoal.QueueDropOldest}),
	} {
		t.Run(name, func(t *testing.T) {
			on(t, func(t *testing.T, s *system) {
				// The reader's other messages are dropped, which would otherwise end its connection.
				s.with(shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{WhenFull: shoal.QueueDropNewest}), limit)
				s.start()
				s.fill(0, 1000, 1)
				c := s.connect(1, packets.V5, window(persistent("reader"), 2))
				c.Manual = true
				c.Subscribe(1, "$stream/readings/#", "other")
				time.Sleep(time.Second)
				client, err := s.broker(0).Client(t.Context(), "reader", shoal.ClientOptions{})
				require.NoError(t, err)
				require.Equal(t, []int{0, 2}, []int{client.Queued, client.InFlight})
				c.Close()
				other := s.connect(1, packets.V5, persistent("other"))
				other.Subscribe(1, "other")
				other.Disconnect()
				for range 700 {
					s.publish(1, "other", "other")
				}
				got := drain(s.connect(2, packets.V5, persistent("reader")))
				got = slices.DeleteFunc(got, func(text string) bool { return text == "other" })
				require.Equal(t, numbers(0, 1000, nil), got)
			}, single, disks)
		})
	}
}

// [MQTT-4.4.0-1]
func TestMessagesInFlightAreSentAgain(t *testing.T) {
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 10, 1)
		c := s.connect(0, packets.V5, window(persistent("reader"), 3))
		c.Manual = true
		c.Subscribe(1, "$stream/readings/#")
		first, second, third := c.NextPublish(), c.NextPublish(), c.NextPublish()
		c.Send(&packets.PubAck{PacketID: second.PacketID})
		fourth := c.NextPublish()
		for node := 1; node < 3; node++ {
			c = s.connect(node, packets.V5, window(persistent("reader"), 3))
			c.Manual = true
			for _, want := range []*packets.Publish{first, third, fourth} {
				got := c.NextPublish()
				require.True(t, got.Dup)
				require.Equal(t, want.PacketID, got.PacketID)
				require.Equal(t, want.Payload, got.Payload)
			}
		}
		c.Disconnect()

		// The cursor does not depend on the queue.
		_, err := s.broker(0).ClearQueue(t.Context(), "reader")
		require.NoError(t, err)
		require.Equal(t, numbers(0, 10, nil), drain(s.connect(0, packets.V5, persistent("reader"))))
	})
}

func TestRightsAreDecidedWhenAMessageLeaves(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		all := []string{"$stream/readings/#", "devices/#"}
		r := &rules{allowed: all}
		s.with(shoal.WithAuthenticator(r))
		s.start()
		s.fill(0, 300, 1)
		c := s.connect(1, packets.V5, window(persistent("reader"), 2))
		c.Manual = true
		c.Subscribe(1, all...)
		time.Sleep(time.Second)
		c.Close()
		r.set(s.broker(0), "devices/#")
		c = s.connect(2, packets.V5, window(persistent("reader"), 2))
		require.Empty(t, drain(c))
		// The subscription to devices/# is suspended now, and does not decide for the stream.
		r.set(s.broker(0), "$stream/readings/#", "devices/0")
		require.Equal(t, numbers(0, 300, nil), drain(c))
	}, single, disks)
}

func TestAgeIsDecidedWhenAMessageLeaves(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.config = configOf(streams.Stream{Name: "readings", Filters: readings.Filters, MaxAge: 20 * time.Second})
		s.start()
		s.fill(0, 300, 1)
		var readers []*mqtttest.Client
		var inFlight *packets.Publish
		for _, id := range []string{"away", "slow"} {
			c := s.connect(1, packets.V5, window(persistent(id), 1))
			c.Manual = true
			c.Subscribe(1, "$stream/readings/#")
			inFlight = c.NextPublish()
			readers = append(readers, c)
		}
		readers[0].Close()
		time.Sleep(21 * time.Second)
		s.publish(0, "devices/0", "new")
		readers[1].Send(&packets.PubAck{PacketID: inFlight.PacketID})
		require.Equal(t, []string{"gap", "new"}, drain(readers[1]))
		require.Equal(t, []string{"gap", "new"}, drain(s.connect(2, packets.V5, persistent("away"))))
	}, single, disks)
}

func TestTheReaderOfAnEmptyStreamIsTold(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.config = configOf(streams.Stream{Name: "readings", Filters: readings.Filters, MaxAge: 10 * time.Second})
		s.start()
		for _, id := range []string{"late", "in time"} {
			c := s.connect(1, packets.V5, persistent(id))
			c.Subscribe(1, "$stream/readings/#")
			c.Disconnect()
		}
		s.restart()
		s.publish(0, "devices/0", "old")
		require.Equal(t, []string{"old"}, drain(s.connect(2, packets.V5, persistent("in time"))))
		time.Sleep(5 * time.Second)
		s.publish(0, "devices/0", "new")
		require.Equal(t, []string{"gap", "new"}, drain(s.connect(2, packets.V5, persistent("late"))))
	})
}

func TestAStartInTheFuture(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		start := time.Now().Add(time.Minute).UTC()
		c := s.connect(0, packets.V5, persistent("reader"))
		c.Subscribe(1, "$stream/readings/$since="+start.Format(time.RFC3339)+"/#")
		first := make(chan string)
		go func() {
			for m, err := range s.history(0).Read(t.Context(), "readings", streams.Query{Since: start, Follow: true}) {
				assert.NoError(t, err)
				first <- string(m.Payload)
				return
			}
		}()
		time.Sleep(time.Second)
		s.publish(0, "devices/0", "early")
		c = s.connect(0, packets.V5, persistent("reader"))
		time.Sleep(time.Minute)
		s.publish(0, "devices/0", "in time")
		require.Equal(t, "in time", <-first)
		require.Equal(t, []string{"in time"}, drain(c))
	}, single)
}

func TestTopicsThatMatchTheFilter(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.config = configOf(streams.Stream{Name: "readings", Filters: []string{"#"}, MaxAge: 10 * time.Second})
		s.with(shoal.WithAuthenticator(&rules{allowed: []string{"$stream/readings/#", "site/devices/+/heat"}}))
		s.start()
		connect := func() *mqtttest.Client {
			p := persistent("reader")
			p.UserName = packets.Some("acme,site")
			c := s.connect(1, packets.V5, p)
			c.Manual = true
			return c
		}
		publish := func(topic string) { s.publish(0, shoal.TenantPrefix("acme")+"site/"+topic, topic) }
		const head = "$stream/readings/$topic=full/$last=5/"
		publish("devices/7/secret")
		publish("devices/7/heat")
		c := connect()
		c.Subscribe(1, head+"devices/#")
		c.ExpectPublish(head+"devices/7/heat", "devices/7/heat")
		require.True(t, connect().ExpectPublish(head+"devices/7/heat", "devices/7/heat").Dup)
		time.Sleep(15 * time.Second)
		require.Equal(t, head+"devices/$gap", connect().NextPublish().TopicName)
	}, single, disks)
}

// filtering accepts each subscription, for the topics that its rules allow.
type filtering struct{ rules }

func (f *filtering) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var list []shoal.TopicRule
	for _, filter := range f.allowed {
		list = append(list, shoal.TopicRule{Filter: filter, Allow: true})
	}
	r.Restrict(list)
	return nil
}

func TestAReaderThatMayReadNothing(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		f := &filtering{rules{allowed: []string{"devices/#"}}}
		s.with(shoal.WithAuthenticator(f))
		s.start()
		c := s.connect(0, packets.V5, clean("reader"))
		require.False(t, c.MaySubscribe("$stream/readings/#"))
		f.set(s.broker(0), "devices/#", "$stream/readings/devices/0")
		c.Subscribe(1, "$stream/readings/#")
		f.set(s.broker(0), "devices/#")
		s.fill(0, 4, 2)
		require.Empty(t, drain(c))
		f.set(s.broker(0), "devices/#", "$stream/readings/devices/0")
		require.Equal(t, []string{"0", "2"}, drain(c))
	}, single)
}

func TestNobodyTakesThePlacesOfOthers(t *testing.T) {
	for name, users := range map[string][2]string{"tenants": {"a", "b"}, "users": {",a", ",b"}} {
		t.Run(name, func(t *testing.T) {
			on(t, func(t *testing.T, s *system) {
				s.config = func(int) streams.Config {
					return streams.Config{Streams: []streams.Stream{readings}, MaxReaders: 6}
				}
				s.with(shoal.WithAuthenticator(&rules{allowed: []string{"#", "$stream/#"}}))
				s.start()
				take := func(user string) (clients []*mqtttest.Client) {
					for i := 0; ; i++ {
						c := s.login(0, fmt.Sprint(user, i), user)
						if !c.MaySubscribe("$stream/readings/#") {
							return clients
						}
						time.Sleep(time.Second)
						clients = append(clients, c)
					}
				}
				greedy := take(users[0])
				require.Len(t, greedy, 6)
				require.Len(t, take(users[1]), 3)
				for _, c := range greedy[3:] {
					c.ExpectDisconnect(packets.QuotaExceeded)
				}
				require.True(t, greedy[2].Connected())
			}, single)
		})
	}
}
