package kafka_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// With FormatComqtt, events have the same bytes as those of comqtt's bridge.
func TestComqttEvents(t *testing.T) {
	t.Parallel()
	for name, waits := range map[string]bool{"publishers go on": false, "publishers wait": true} {
		t.Run(name, func(t *testing.T) {
			_, brokers := fake(t, "comqtt")
			f := open(t, brokers, "comqtt")
			b := bridgetest.Start(t, kafka.New(kafka.Config{Brokers: brokers, Events: kafka.Events{
				Topic: "comqtt", Format: kafka.FormatComqtt, Publish: true, PublishWaits: waits,
				Topics: []string{"testtopic/3"}, Filters: []string{"testtopic/31"},
			}}))
			conn, err := b.Dial(t.Context())
			require.NoError(t, err)
			c := mqtttest.New(t, conn, packets.V311)
			before := time.Now().Unix()
			c.Connect(&packets.Connect{
				ProtocolVersion: packets.V311, ClientID: "dev",
				CleanStart: true, UserName: packets.Some("ann"),
			})
			c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
				{TopicFilter: "testtopic/31", QoS: 1}, {TopicFilter: "other"},
			}})
			c.Publish(1, "testtopic/3", "hello")
			c.Publish(1, "testtopic/3/more", "not concerned")
			c.Publish(0, "testtopic/3", "zero")
			c.Unsubscribe("testtopic/31")
			c.Unsubscribe("other")
			c.Disconnect()
			recs := f.await(t, 7)
			after := time.Now().Unix()
			got := make([]string, 0, len(recs))
			for _, r := range recs {
				line := string(r.Key) + " " + string(r.Value)
				for ts := before; ts <= after; ts++ {
					line = strings.ReplaceAll(line, fmt.Sprint(ts), "TS")
				}
				got = append(got, line)
			}
			require.ElementsMatch(t, []string{
				`dev-TS {"action":"connect","clientid":"dev","username":"ann","remote":"inprocess","listener":"inprocess","protocolVersion":4,"clean":true,"ts":TS}`,
				`1-TS {"action":"subscribe","clientid":"dev","username":"ann","topics":["testtopic/31"],"ts":TS}`,
				`2-TS {"action":"publish","clientid":"dev","username":"ann","topics":["testtopic/3"],"payload":"aGVsbG8=","ts":TS,"packetid":2}`,
				`0-TS {"action":"publish","clientid":"dev","username":"ann","topics":["testtopic/3"],"payload":"emVybw==","ts":TS}`,
				`4-TS {"action":"unsubscribe","clientid":"dev","username":"ann","topics":["testtopic/31"],"ts":TS}`,
				`5-TS {"action":"unsubscribe","clientid":"dev","username":"ann","ts":TS}`,
				`dev-TS {"action":"disconnect","clientid":"dev","username":"ann","ts":TS}`,
			}, got)
		})
	}
}

// With FormatJSON, events have all available information, and the events of each client are in
// order.
func TestEvents(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, "events")
	f := open(t, brokers, "events")
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers,
		Events:  kafka.Events{Topic: "events", Publish: true},
	}))
	c := connect(t, b, "dev", "ann")
	c.Subscribe(1, "t/#")
	c.Publish(0, "t/1", "m")
	c.Unsubscribe("t/#")
	c.Disconnect()
	var kinds []string
	for _, r := range f.await(t, 6) {
		require.Equal(t, "dev", string(r.Key))
		var e document.Event
		require.NoError(t, json.Unmarshal(r.Value, &e))
		require.Equal(t, "dev", e.Client)
		kinds = append(kinds, e.Event)
		switch e.Event {
		case "connected":
			require.Equal(t, "ann inprocess 5 true false",
				fmt.Sprint(e.Principal, " ", e.Listener, " ", e.Version, " ", *e.CleanStart, " ",
					*e.SessionPresent))
		case "subscribed":
			require.Equal(t, []document.Subscription{{Filter: "t/#", QoS: 1}}, e.Subscriptions)
		case "published":
			require.Equal(t, "t/1", e.Message.Topic)
		case "disconnected":
			require.Zero(t, *e.ReasonCode)
			require.Empty(t, e.Error)
		}
	}
	require.Equal(t, []string{
		"connected", "subscribed", "published", "unsubscribed",
		"session-ended", "disconnected",
	}, kinds)
}

func TestEventsOfDeliveries(t *testing.T) {
	t.Parallel()
	_, brokers := fake(t, "events")
	f := open(t, brokers, "events")
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers,
		Events:  kafka.Events{Topic: "events", Filters: []string{"none"}, Deliveries: []string{"commands/+"}},
	}))
	c := connect(t, b, "dev", "ann")
	c.Subscribe(1, "#")
	for _, topic := range []string{"news", "commands/1"} {
		c.Publish(1, topic, "m")
		c.ExpectPublish(topic, "m")
	}
	c.Manual = true
	for _, topic := range []string{"news", "commands/2"} {
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: topic, QoS: 1}))
		c.NextPublish()
	}
	c.Disconnect()
	var got []string
	for _, r := range f.await(t, 5) {
		var e document.Event
		require.NoError(t, json.Unmarshal(r.Value, &e))
		if e.Message != nil {
			e.Topic = e.Message.Topic
		}
		got = append(got, strings.TrimSpace(e.Event+" "+e.Topic+" "+e.Reason))
	}
	require.ElementsMatch(t, []string{
		"connected", "acknowledged commands/1", "dropped commands/2 session_ended", "session-ended",
		"disconnected",
	}, got)
}

// The topic would take the message, but not its payload in base64.
func eventOfALargeMessage(t *testing.T, brokers []string) {
	createTopic(t, open(t, brokers), "receipts", "max.message.bytes=1000000")
	f := open(t, brokers, "receipts")
	b := bridgetest.Start(t, kafka.New(kafka.Config{
		Brokers: brokers,
		Events: kafka.Events{
			Topic: "receipts", Filters: []string{"none"}, Deliveries: []string{"commands/+"}, Publish: true,
		},
	}))
	c := connect(t, b, "dev", "ann")
	c.Subscribe(1, "commands/+")
	for _, size := range []int{900_000, 100_000} {
		payload := make([]byte, size)
		_, _ = rand.Read(payload)
		topic := fmt.Sprint("commands/", size)
		c.Publish(1, topic, string(payload))
		c.ExpectPublish(topic, string(payload))
	}

	var got []string
	for _, r := range f.await(t, 5)[1:] { // the first one is that of the connection
		var e document.Event
		require.NoError(t, json.Unmarshal(r.Value, &e))
		got = append(got, fmt.Sprint(e.Event, " ", e.Message.Topic, " ", len(e.Message.Payload), " ", e.Truncated))
	}
	require.ElementsMatch(t, []string{
		"published commands/900000 0 true", "acknowledged commands/900000 0 true",
		"published commands/100000 100000 false", "acknowledged commands/100000 100000 false",
	}, got)
	bridgetest.Eventually(t, "all are sent", func() bool { return b.Bridges()[0].Queued == 0 })
	require.Equal(t, 1, b.Bridges()[0].DeadLetters, "nothing else has the payload that was published")
}
