package unittest

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// served connects a client to a broker that the test plays. It returns the broker's end of the
// connection, and a function that waits for the result of Run.
func served(t *testing.T, c *client.Client, keepAlive uint16,
	subs ...packets.Subscription,
) (*mqtttest.Client, func() error) {
	t.Helper()
	return servedWith(t, c, &packets.ConnAck{SessionPresent: true}, keepAlive, subs...)
}

// servedWith is served for a broker that answers the CONNECT with ack.
func servedWith(t *testing.T, c *client.Client, ack *packets.ConnAck, keepAlive uint16,
	subs ...packets.Subscription,
) (*mqtttest.Client, func() error) {
	t.Helper()
	near, far := wire.Pipe("test")
	broker := mqtttest.New(t, far, packets.V5)
	broker.Manual = true
	broker.Timeout = time.Minute
	ended := make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	go func() {
		p := &packets.Connect{ProtocolVersion: packets.V5, ClientID: "c", KeepAlive: keepAlive}
		ended <- c.Run(ctx, near, p, subs, func() {})
	}()
	broker.Expect(packets.TypeConnect)
	broker.Send(ack)
	return broker, func() error { return <-ended }
}

func message(payload string) *session.Message {
	return &session.Message{TopicName: "t", Payload: []byte(payload)}
}

// After a reconnect, unacknowledged messages are sent again with DUP and the same packet
// identifier, and an unfinished QoS 2 exchange continues with PUBREL [MQTT-4.4.0-1]. The SUBSCRIBE
// has an identifier that no message has [MQTT-2.2.1-3].
func TestGoesOnWithWhatWasNotAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client.New(client.Config{Version: packets.V5})
		broker, ended := served(t, c, 0)
		var how []session.Why
		for _, qos := range []packets.QoS{1, 2, 1} {
			c.Publish(message("m"), qos, false, func(why session.Why, _ packets.ReasonCode) { how = append(how, why) })
		}
		var ids []uint16
		for range 3 {
			p, ok := broker.Expect(packets.TypePublish).(*packets.Publish)
			require.True(t, ok)
			require.False(t, p.Dup)
			ids = append(ids, p.PacketID)
		}
		broker.Send(&packets.PubAck{PacketID: ids[0], ReasonCode: packets.QuotaExceeded})
		broker.Send(&packets.PubRec{PacketID: ids[1]})
		broker.Expect(packets.TypePubRel)
		broker.Close()
		require.Error(t, ended())
		require.Equal(t, []session.Why{session.Refused}, how)

		broker, _ = served(t, c, 0, packets.Subscription{TopicFilter: "x", QoS: 1})
		rel, ok := broker.Expect(packets.TypePubRel).(*packets.PubRel)
		require.True(t, ok)
		require.Equal(t, ids[1], rel.PacketID)
		again, ok := broker.Expect(packets.TypePublish).(*packets.Publish)
		require.True(t, ok)
		require.True(t, again.Dup)
		require.Equal(t, ids[2], again.PacketID)
		s, ok := broker.Expect(packets.TypeSubscribe).(*packets.Subscribe)
		require.True(t, ok)
		require.NotContains(t, ids, s.PacketID)
		broker.Send(&packets.SubAck{PacketID: s.PacketID, ReasonCodes: []packets.ReasonCode{1}})
		broker.Send(&packets.PubComp{PacketID: ids[1]})
		broker.Send(&packets.PubAck{PacketID: ids[2]})
		synctest.Wait()
		require.Equal(t, []session.Why{session.Refused, session.Acknowledged, session.Acknowledged},
			how)
	})
}

// Acknowledgements are sent in the order of the messages, even if messages are accepted in another
// order [MQTT-4.6.0-2]. If a message is refused, the connection ends without an acknowledgement.
func TestAnswersInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var accept []func(error)
		c := client.New(client.Config{
			Version: packets.V5,
			Receive: func(_ context.Context, _ *packets.Publish, accepted func(error)) {
				accept = append(accept, accepted)
			},
		})
		broker, ended := served(t, c, 0)
		for id := range uint16(3) {
			broker.Send(&packets.Publish{TopicName: "t", QoS: packets.QoS(1 + id%2), PacketID: id +
				1})
		}
		synctest.Wait()
		accept[1](nil)
		broker.ExpectNothing(time.Second)
		accept[0](nil)
		broker.Expect(packets.TypePubAck)
		broker.Expect(packets.TypePubRec)
		// A duplicate is not delivered again [MQTT-4.3.3-10].
		broker.Send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 2, Dup: true})
		synctest.Wait()
		require.Len(t, accept, 3, "a duplicate is handed on")
		accept[2](errors.New("no room"))
		require.ErrorContains(t, ended(), "no room")
	})
}

// After a refusal, the client acknowledges the messages before it, and hands on no later one. The
// broker then sends exactly the rest again, in order.
func TestRefusalEndsTheConnectionAfterEarlierAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var accept []func(error)
		c := client.New(client.Config{
			Version: packets.V5,
			Receive: func(_ context.Context, p *packets.Publish, accepted func(error)) {
				accept = append(accept, accepted)
				if p.PacketID == 2 {
					accepted(errors.New("no room"))
				}
			},
		})
		broker, ended := served(t, c, 0)
		sendTogether(t, broker, 3)
		synctest.Wait()
		handedOn := len(accept)
		for _, accepted := range slices.Delete(accept, 1, 2) {
			accepted(nil)
		}
		require.Equal(t, 2, handedOn)
		broker.Expect(packets.TypePubAck)
		require.ErrorContains(t, ended(), "no room")
	})
}

// sendTogether sends n QoS 1 messages in one write.
func sendTogether(t *testing.T, broker *mqtttest.Client, n uint16) {
	t.Helper()
	var all []byte
	for id := range n {
		p := &packets.Publish{TopicName: "t", QoS: 1, PacketID: id + 1}
		var err error
		all, err = p.Append(all, packets.V5)
		require.NoError(t, err)
	}
	broker.SendRaw(all)
}

// Messages that arrive together share the write of their acknowledgements. A message that Receive
// holds up does not hold up the acknowledgements of those before it.
func TestAcknowledgesWhileReceiveWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proceed := make(chan struct{})
		c := client.New(client.Config{
			Version: packets.V5,
			Receive: func(_ context.Context, p *packets.Publish, accepted func(error)) {
				if p.PacketID == 2 {
					<-proceed
				}
				accepted(nil)
			},
		})
		broker, _ := served(t, c, 0)
		sendTogether(t, broker, 2)
		broker.Expect(packets.TypePubAck)
		close(proceed)
		began := time.Now()
		broker.Expect(packets.TypePubAck)
		require.Zero(t, time.Since(began), "the last acknowledgement waits for nothing")
	})
}

// If nothing arrives, the client sends a PINGREQ [MQTT-3.1.2-22]. If the broker remains silent for
// longer than the Keep Alive allows, the client closes the connection.
func TestSilentBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client.New(client.Config{Version: packets.V5})
		broker, ended := served(t, c, 10)
		began := time.Now()
		broker.Expect(packets.TypePingReq)
		require.LessOrEqual(t, time.Since(began), 10*time.Second)
		broker.Send(&packets.PingResp{})
		require.ErrorContains(t, ended(), "silent")
		require.LessOrEqual(t, time.Since(began), 30*time.Second)
	})
}

// The error contains the reason code of a refused connection or subscription.
func TestRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client.New(client.Config{Version: packets.V5})
		near, far := wire.Pipe("test")
		broker := mqtttest.New(t, far, packets.V5)
		ended := make(chan error, 1)
		go func(nc net.Conn) {
			ended <- c.Run(t.Context(), nc, &packets.Connect{
				ProtocolVersion: packets.V5,
				ClientID:        "c",
			}, nil, func() {})
		}(near)
		broker.Expect(packets.TypeConnect)
		broker.Send(&packets.ConnAck{ReasonCode: packets.BadUserNameOrPassword})
		var refused *client.RefusedError
		require.ErrorAs(t, <-ended, &refused)
		require.Equal(t, packets.BadUserNameOrPassword, refused.ReasonCode)

		broker, done := served(t, c, 0, packets.Subscription{TopicFilter: "x"})
		s, ok := broker.Expect(packets.TypeSubscribe).(*packets.Subscribe)
		require.True(t, ok)
		broker.Send(&packets.SubAck{
			PacketID:    s.PacketID,
			ReasonCodes: []packets.ReasonCode{packets.NotAuthorized},
		})
		require.ErrorContains(t, done(), "refuses subscription 1")
	})
}
