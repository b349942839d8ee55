package unittest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

func ignore(session.Why, packets.ReasonCode) {}

func nextPublish(t *testing.T, broker *mqtttest.Client) *packets.Publish {
	t.Helper()
	p, ok := broker.Expect(packets.TypePublish).(*packets.Publish)
	require.True(t, ok)
	return p
}

// QoS 1 and 2 share one window, and a QoS 2 message keeps its place until the PUBCOMP.
func TestMessagesInFlight(t *testing.T) {
	for name, test := range map[string]struct{ stated, configured, want uint16 }{
		"default":                 {want: 16},
		"raised":                  {configured: 40, want: 40},
		"stated":                  {stated: 30, want: 30},
		"stated, and set above":   {stated: 10, configured: 40, want: 10},
		"stated, and set below":   {stated: 30, configured: 1, want: 1},
		"stated below the safest": {stated: 2, want: 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := client.New(client.Config{Version: packets.V5, InFlight: test.configured})
				for range 50 {
					c.Publish(message("m"), 2, false, ignore)
					c.Publish(message("m"), 1, false, ignore)
				}
				ack := new(packets.ConnAck)
				if test.stated != 0 {
					ack.Properties.ReceiveMaximum = packets.Some(test.stated)
				}
				broker, _ := servedWith(t, c, ack, 0)
				first := nextPublish(t, broker)
				for range test.want - 1 {
					nextPublish(t, broker)
				}
				broker.Send(&packets.PubRec{PacketID: first.PacketID})
				broker.Expect(packets.TypePubRel)
				broker.ExpectNothing(time.Second)
				broker.Send(&packets.PubComp{PacketID: first.PacketID})
				nextPublish(t, broker)
				broker.ExpectNothing(time.Second)
			})
		})
	}
}

// EMQX answers the repetition of a QoS 2 message that it has with Packet Identifier in use. For a
// new message, the same code is a refusal.
func TestIdentifierInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client.New(client.Config{Version: packets.V5})
		var how []session.Why
		note := func(why session.Why, _ packets.ReasonCode) { how = append(how, why) }
		broker, ended := served(t, c, 0)
		c.Publish(message("repeated"), 2, false, note)
		nextPublish(t, broker)
		broker.Close()
		require.Error(t, ended())

		c.Publish(message("new"), 2, false, note)
		broker, _ = served(t, c, 0)
		repeated := nextPublish(t, broker).PacketID
		fresh := nextPublish(t, broker).PacketID
		broker.Send(&packets.PubRec{PacketID: repeated, ReasonCode: packets.PacketIdentifierInUse})
		broker.Expect(packets.TypePubRel)
		broker.Send(&packets.PubComp{PacketID: repeated})
		broker.Send(&packets.PubRec{PacketID: fresh, ReasonCode: packets.PacketIdentifierInUse})
		synctest.Wait()
		require.Equal(t, []session.Why{session.Acknowledged, session.Refused}, how)
	})
}

// A waiting message that the broker does not support must not cost an open exchange its packet
// identifier. The broker would keep that identifier forever, and get the message twice.
func TestOpenExchangeBesideAnUnsupportedMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client.New(client.Config{Version: packets.V5})
		ack := &packets.ConnAck{SessionPresent: true}
		ack.Properties.RetainAvailable = packets.Some(byte(0))
		broker, ended := servedWith(t, c, ack, 0)
		c.Publish(message("open"), 2, false, ignore)
		open := nextPublish(t, broker)
		broker.Close()
		require.Error(t, ended())

		c.Publish(message("retained"), 2, true, ignore)
		broker, _ = servedWith(t, c, ack, 0)
		again := nextPublish(t, broker)
		require.Equal(t, open.PacketID, again.PacketID)
		require.True(t, again.Dup)
		require.False(t, nextPublish(t, broker).Retain)
	})
}

// A broker that sends more than the client takes is slowed down, and not disconnected. With MQTT
// 3.1.1, it cannot know the limit.
func TestBrokerExceedsTheReceiveMaximum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		waiting := make(chan func(error), 10)
		c := client.New(client.Config{
			Version: packets.V5, ReceiveMaximum: 2,
			Receive: func(_ context.Context, _ *packets.Publish, accepted func(error)) { waiting <- accepted },
		})
		broker, _ := served(t, c, 0)
		for id := range uint16(4) {
			broker.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: id + 1})
		}
		for range 2 {
			synctest.Wait()
			require.Len(t, waiting, 2)
			(<-waiting)(nil)
			(<-waiting)(nil)
			broker.Expect(packets.TypePubRec)
			broker.Expect(packets.TypePubRec)
		}
	})
}
