package streams_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

func TestReplayGoesOnLiveWithoutGapOrCopy(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 2000, 4)
		var readers []*mqtttest.Client
		for i, v := range []packets.Version{packets.V31, packets.V311, packets.V5, packets.V5} {
			c := s.connect(i, v, clean(fmt.Sprint("reader", i)))
			c.Subscribe(packets.QoS(i%2), "$stream/readings/devices/#")
			readers = append(readers, c)
			s.fill(2000+100*i, 2100+100*i, 4) // the readers are behind meanwhile
		}
		for i, c := range readers {
			require.Equal(t, numbers(0, 2400, nil), receive(c, 2400))
			s.publish(i, "other", "no")
		}
		s.publish(1, "devices/a", "live")
		for i, c := range readers {
			require.Equal(t, packets.QoS(i%2), c.ExpectPublish("devices/a", "live").QoS)
			c.Unsubscribe("$stream/readings/devices/#")
		}
		s.publish(1, "devices/a", "too late")
		for _, c := range readers {
			c.ExpectNoMessage(time.Second)
		}
	})
}

func TestStartsOfClients(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 2, 1)
		time.Sleep(2 * time.Minute)
		middle := time.Now()
		s.fill(2, 4, 1)
		time.Sleep(time.Second)
		second := s.read(0, streams.Query{})[1].Position
		for i, tc := range []struct{ level, offset, want string }{
			{"", "", "0 1 2 3"},
			{"$from=earliest/", "", "0 1 2 3"},
			{"$from=latest/", "", ""},
			{fmt.Sprintf("$from=%d/", second), "", "1 2 3"},
			{"$from=1/", "", "0 1 2 3"},
			{"$last=3/", "", "1 2 3"},
			{"$last=0/", "", ""},
			{"$since=1m/", "", "2 3"},
			{"$since=" + middle.UTC().Format(time.RFC3339) + "/", "", "2 3"},
			{"", "earliest", "0 1 2 3"},
			{"", "0", "0 1 2 3"},
			{"", "latest", ""},
			{"", fmt.Sprint(middle.UnixMicro()), "2 3"},
			{"", "last=1", "3"},
		} {
			c := s.connect(i, packets.V5, clean("reader"))
			code, reason := subscribe(c, "$stream/readings/"+tc.level+"devices/0", tc.offset)
			require.Equal(t, packets.ReasonCode(1), code, reason)
			require.Equal(t, tc.want, strings.Join(receive(c, len(strings.Fields(tc.want))), " "), "%+v", tc)
			c.ExpectNoMessage(100 * time.Millisecond)
			c.Disconnect()
		}
		c := s.connect(1, packets.V5, clean("reader"))
		for _, tc := range []struct{ filter, offset, want string }{
			{"$stream/reading/#", "", `no stream "reading"`},
			{"$stream/#", "", `no stream "#"`},
			{"$stream/readings/$lst=1/#", "", "use $last=100"},
			{"$stream/readings/last=1/#", "", "follows the name"},
			{"$stream/readings/devices/a/$last=1", "", "follows the name"},
			{"$stream/readings/$since=1d/$last=1/#", "", "follows the name"},
			{"$stream/readings/$last=-1/#", "", "use $last=100"},
			{"$stream/readings/$since=yesterday/#", "", "use $last=100"},
			{fmt.Sprintf("$stream/readings/$from=%d/#", second+99), "", "has not reached the position"},
			{"$stream/readings/$last=1/$topic=full/#", "", "follows the name"},
			{"$stream/readings/$topic=own/#", "", "use $last=100"},
			{"$stream/readings/#", "first", "use $last=100"},
			{"$stream/readings/$last=1/#", "latest", "not in both"},
			{"$share/g/$stream/readings/#", "", "shared subscription"},
		} {
			code, reason := subscribe(c, tc.filter, tc.offset)
			require.True(t, code.IsError(), tc.filter)
			require.Contains(t, reason, tc.want)
		}
		require.Equal(t, packets.NotAuthorized, c.Publish(1, "$stream/readings/x", "forged"))
	}, single, disks)
}

func TestWhatMQTT5Gets(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		p := &packets.Publish{TopicName: "devices/a", Payload: []byte("1"), QoS: 2, Retain: true}
		p.Properties.ContentType = packets.Some("text/plain")
		p.Properties.MessageExpiryInterval = packets.Some(uint32(100))
		p.Properties.UserProperties = []packets.UserProperty{
			{Key: "unit", Value: "C"}, {Key: "stream-position", Value: "forged"},
		}
		c := s.connect(1, packets.V5, clean("reader"))
		c.PublishWith(p)
		time.Sleep(30 * time.Second)
		sub := &packets.Subscribe{Subscriptions: []packets.Subscription{
			{TopicFilter: "$stream/readings/devices/a", QoS: 2},
			{TopicFilter: "$stream/readings/+/a", NoLocal: true},
		}}
		sub.Properties.SubscriptionIdentifiers = []uint32{7}
		require.Equal(t, []packets.ReasonCode{1, 0}, c.SubscribeWith(sub).ReasonCodes)
		got := c.ExpectPublish("devices/a", "1")
		stored := s.read(0, streams.Query{})[0]
		require.False(t, got.Retain)
		require.Equal(t, []uint32{7}, got.Properties.SubscriptionIdentifiers)
		require.Equal(t, "text/plain", got.Properties.ContentType.Value)
		require.InDelta(t, 70, got.Properties.MessageExpiryInterval.Value, 1)
		require.Equal(t, []packets.UserProperty{
			{Key: "unit", Value: "C"},
			{Key: "stream-position", Value: fmt.Sprint(stored.Position)},
			{Key: "stream-time", Value: stored.Time().UTC().Format("2006-01-02T15:04:05.000Z")},
			{Key: "ts", Value: fmt.Sprint(stored.Time().UnixMicro())},
		}, got.Properties.UserProperties)
		c.ExpectNoMessage(time.Second)
	}, disks)
}

// receiveThrough returns the payloads up to the last one, without copies.
func receiveThrough(c *mqtttest.Client, seen []string, last string) []string {
	for len(seen) == 0 || seen[len(seen)-1] != last {
		if payload := string(c.NextPublish().Payload); !slices.Contains(seen, payload) {
			seen = append(seen, payload)
		}
	}
	return seen
}

func TestPersistentSessionResumesOnAnyNode(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 10, 3)
		const filter = "$stream/readings/$last=2/devices/#"
		c := s.connect(0, packets.V311, &packets.Connect{ClientID: "reader"})
		c.Subscribe(1, filter)
		seen := receiveThrough(c, nil, "9")
		c.Disconnect()

		s.fill(10, 1500, 3)
		c = s.connect(1, packets.V311, &packets.Connect{ClientID: "reader"})
		c.Subscribe(1, filter) // as most clients do after each CONNECT
		seen = receiveThrough(c, seen, "500")
		c.Close()
		if s.cluster != nil {
			s.cluster.Kill(1)
		}
		c = s.connect(2, packets.V311, &packets.Connect{ClientID: "reader"})
		seen = receiveThrough(c, seen, "1499")
		time.Sleep(2 * time.Second)
		c.Disconnect()
		if s.cluster != nil {
			s.cluster.Restart(1)
		}

		s.fill(1500, 1510, 3)
		s.restart()
		c = s.connect(0, packets.V311, &packets.Connect{ClientID: "reader"})
		require.Equal(t, numbers(8, 1510, nil), append(seen, receive(c, 10)...))

		c.Unsubscribe(filter)
		c.Subscribe(1, filter)
		require.Equal(t, []string{"1508", "1509"}, receive(c, 2), "a new subscription begins anew")
		c.Disconnect()
		s.connect(1, packets.V311, clean("reader")).Disconnect()
		if s.cluster == nil { // a cluster needs long for so much time
			time.Sleep(11 * time.Minute)
			n, err := s.broker(0).Table("shoal.stream-cursors").Len(t.Context())
			require.NoError(t, err)
			require.Zero(t, n)
		}
	})
}

func TestAnotherOffsetBeginsAgain(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 3, 1)
		c := s.connect(0, packets.V5, persistent("reader"))
		subscribe(c, "$stream/readings", "last=1")
		require.Equal(t, []string{"2"}, receive(c, 1))
		c.Disconnect()
		c = s.connect(0, packets.V5, persistent("reader"))
		subscribe(c, "$stream/readings", "last=1")
		c.ExpectNoMessage(time.Second)
		subscribe(c, "$stream/readings", "earliest")
		require.Equal(t, numbers(0, 3, nil), receive(c, 3))
	}, single)
}

func TestASlowClientHoldsNobodyUpAndIsToldOfTheGap(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.config = limited(0, 300_000)
		s.start()
		connect := clean("slow")
		connect.Properties.ReceiveMaximum = packets.Some(uint16(1))
		c := s.connect(1, packets.V5, connect)
		c.Manual = true
		c.Subscribe(1, "$stream/readings/#")
		s.fill(0, 6000, 3)
		time.Sleep(2 * time.Second)
		detail, err := s.broker(0).Client(t.Context(), "slow", shoal.ClientOptions{})
		require.NoError(t, err)
		require.Less(t, detail.Queued, 300)

		next := 0
		p := c.Receive()
		for ; p.TopicName != "$stream/readings/$gap"; p = c.Receive() {
			require.Equal(t, fmt.Sprint(next), string(p.Payload))
			next++
		}
		require.Contains(t, string(p.Payload), `{"stream":"readings","position":`)
		for _, m := range s.read(0, streams.Query{}) {
			require.Equal(t, m.Payload, c.Receive().Payload)
		}
	}, single, disks)
}

// The reader would otherwise go on at its old position, and miss what the new stream has before it.
func TestTheReaderOfADeletedStreamBeginsAgain(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 50, 1)
		c := s.connect(0, packets.V5, persistent("reader"))
		c.Subscribe(1, "$stream/readings")
		receive(c, 50)
		c.Disconnect()
		time.Sleep(2 * time.Second)
		s.config = configOf()
		s.restart()
		_, err := streams.Delete(t.Context(), s.broker(0), "readings")
		require.NoError(t, err)
		s.config = configOf(readings)
		s.restart()
		s.fill(100, 200, 1)
		c = s.connect(1, packets.V5, persistent("reader"))
		require.Equal(t, gapTopic, c.NextPublish().TopicName)
		require.Equal(t, numbers(100, 200, nil), receive(c, 100))
	}, single, disks)
}

type subscribeAtConnect struct{}

func (subscribeAtConnect) InterceptConnect(_ context.Context, e *shoal.ConnectEvent) error {
	e.Subscriptions = []packets.Subscription{{TopicFilter: "$stream/readings/$last=1/#", QoS: 1}}
	return nil
}

// The old connection is reported as ended only after the new one has got its subscription.
func TestASubscriptionOfAnInterceptorOutlivesTheOldConnection(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.options = func(*streams.Streams) []shoal.Option {
			return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(subscribeAtConnect{})}
		}
		s.start()
		s.publish(0, "devices/a", "1")
		for range 20 {
			s.connect(0, packets.V5, clean("reader")).ExpectPublish("devices/a", "1")
		}
	}, single)
}

func TestAClientSubscribesAgainAfterAnOperator(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		const filter = "$stream/readings/#"
		c := s.connect(0, packets.V5, persistent("reader"))
		c.Subscribe(1, filter)
		_, err := s.broker(0).UnsubscribeClient(t.Context(), "reader", filter)
		require.NoError(t, err)
		s.publish(0, "devices/a", "1")
		c.ExpectNoMessage(10 * time.Second)
		c.Subscribe(1, filter)
		c.ExpectPublish("devices/a", "1")

		for i := 1; i < 100; i++ {
			c.Subscribe(1, fmt.Sprint("$stream/readings/other/", i))
		}
		require.False(t, c.MaySubscribe("$stream/readings/one/too/many"))
		c.Unsubscribe(filter)
		require.True(t, c.MaySubscribe("$stream/readings/one/too/many"))
		require.Zero(t, s.recordsOfLevel8())
	}, single)
}
