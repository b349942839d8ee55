package brokertest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// With WithQoSOfSubscription, each message has the QoS of the subscription: new, queued and
// retained ones. Otherwise it has the lower QoS [MQTT-3.8.4-8].
func TestOutgoingQoSIsTheSubscriptions(t *testing.T) {
	for _, upgrade := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var opts []shoal.Option
			if upgrade {
				opts = append(opts, shoal.WithQoSOfSubscription())
			}
			b := start(t, opts...)
			want := packets.QoS(0)
			if upgrade {
				want = 1
			}
			pub := connect(t, b, "pub")
			pub.PublishWith(&packets.Publish{
				TopicName: "t", Retain: true,
				Payload: []byte("retained"),
			})
			pub.Quiesce()
			sub, _ := connectWith(t, b, persistent("sub", true))
			sub.Subscribe(1, "t")
			require.Equal(t, want, sub.ExpectPublish("t", "retained").QoS)
			pub.Publish(0, "t", "live")
			require.Equal(t, want, sub.ExpectPublish("t", "live").QoS)
			sub.Disconnect()
			pub.Publish(0, "t", "queued")
			pub.Quiesce()
			sub, _ = connectWith(t, b, persistent("sub", false))
			if upgrade {
				require.Equal(t, want, sub.ExpectPublish("t", "queued").QoS)
			}
			sub.ExpectQuiet()
		})
	}
}

// The will of a client that connects again is published [MQTT-3.1.4-3], except with
// WithoutWillOnTakeover. The will of a broken connection is always published.
func TestWillOfAConnectionThatIsTakenOver(t *testing.T) {
	for _, without := range []bool{false, true} {
		for _, clean := range []bool{false, true} {
			t.Run(fmt.Sprint(without, clean), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					var opts []shoal.Option
					if without {
						opts = append(opts, shoal.WithoutWillOnTakeover())
					}
					b := start(t, opts...)
					sub := connect(t, b, "sub")
					sub.Subscribe(1, "w")
					p := persistent("ill", clean)
					p.Will = &packets.Will{TopicName: "w", Payload: []byte("gone")}
					first, _ := connectWith(t, b, p)
					second, _ := connectWith(t, b, p)
					first.ExpectDisconnect(packets.SessionTakenOver)
					if !without {
						sub.ExpectPublish("w", "gone")
					}
					sub.ExpectQuiet()
					second.Close()
					sub.ExpectPublish("w", "gone")
				})
			})
		}
	}
}

// revocable is an Authorizer that can withdraw the permissions of publishers.
type revocable struct {
	whoeverTheySay
	revoked atomic.Pointer[string]
}

func (r *revocable) Authorize(_ context.Context, a *shoal.AccessRequest) error {
	if who := r.revoked.Load(); who != nil && *who == a.Principal.Name &&
		a.Action == shoal.ActionPublish {
		return errors.New("not any more")
	}
	return nil
}

// With WithRetainedRights, a retained message is not sent if its publisher is no longer allowed to
// publish it. If the publisher is unknown, the message is sent.
func TestRetainedMessagesNeedTheirPublishersRights(t *testing.T) {
	for _, asked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			auth := new(revocable)
			opts := []shoal.Option{shoal.WithAuthenticator(auth)}
			if asked {
				opts = append(opts, shoal.WithRetainedRights())
			}
			b := startWith(t, opts...)
			for _, user := range []string{"good", "bad"} {
				pub, _ := connectWith(t, b, as(user, user))
				pub.PublishWith(&packets.Publish{
					TopicName: user, QoS: 1, Retain: true,
					Payload: []byte("m"),
				})
				pub.Disconnect()
			}
			gone := as("bad", "gone")
			gone.Properties.SessionExpiryInterval = packets.Optional[uint32]{}
			pub, _ := connectWith(t, b, gone)
			pub.PublishWith(&packets.Publish{
				TopicName: "unknown", QoS: 1, Retain: true,
				Payload: []byte("m"),
			})
			pub.Disconnect()
			synctest.Wait()
			bad := "bad"
			auth.revoked.Store(&bad)
			b.InvalidateAuthorization()
			sub, _ := connectWith(t, b, as("sub", "sub"))
			sub.Subscribe(1, "#")
			var topics []string
			for _, p := range taken(sub) {
				topics = append(topics, p.TopicName)
			}
			want := []string{"good", "unknown"}
			if !asked {
				want = append(want, "bad")
			}
			require.ElementsMatch(t, want, topics)
			require.Equal(t, asked, b.Metrics().Dropped[shoal.DropNotAuthorized] == 1)
		})
	}
}

// The size of the messages in flight is limited. A single message may have any size.
func TestInFlightIsBoundedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithLimits(shoal.Limits{InFlightBytes: 5000}))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Manual = true
		sub.Subscribe(1, "t")
		pub := connect(t, b, "pub")
		for range 10 {
			pub.Publish(1, "t", strings.Repeat("x", 1000))
		}
		pub.Publish(1, "t", strings.Repeat("y", 20_000))
		var last *packets.Publish
		for range 4 {
			last, _ = sub.Expect(packets.TypePublish).(*packets.Publish)
		}
		sub.ExpectQuiet()
		sub.Send(&packets.PubAck{PacketID: last.PacketID})
		sub.Expect(packets.TypePublish)
		sub.ExpectQuiet()
		sub.Manual = false
		sub.Disconnect()
		sub, _ = connectWith(t, b, persistent("sub", false))
		var got []*packets.Publish
		for len(got) < 10 {
			got = append(got, sub.Expect(packets.TypePublish).(*packets.Publish)) //nolint:forcetypeassert // it is one
		}
		sub.ExpectQuiet()
		require.Len(t, got[9].Payload, 20_000)
	})
}

// Assigned Client Identifiers have the configured prefix.
func TestAssignedClientIdentifiersHaveAPrefix(t *testing.T) {
	for prefix, opts := range map[string][]shoal.Option{
		"auto-": nil, "device/": {shoal.WithAssignedClientIDPrefix("device/")},
		"": {shoal.WithAssignedClientIDPrefix("")},
	} {
		synctest.Test(t, func(t *testing.T) {
			b := start(t, opts...)
			_, ack := connectWith(t, b, &packets.Connect{
				ProtocolVersion: packets.V5,
				CleanStart:      true,
			})
			id := ack.Properties.AssignedClientIdentifier.Value
			require.True(t, strings.HasPrefix(id, prefix), id)
			require.Len(t, id, len(prefix)+16)
		})
	}
	_, err := shoal.New(shoal.WithAnonymous(), shoal.WithAssignedClientIDPrefix("a\x00"))
	require.ErrorContains(t, err, "WithAssignedClientIDPrefix")
}

// Clients with a version older than MinimumVersion are refused [MQTT-3.1.2-2], in MQTT 3.1.1 with
// the return code 1 (section 3.2.2.3).
func TestOlderVersionsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithCapabilities(shoal.Capabilities{MinimumVersion: packets.V311}))
		for v, code := range map[packets.Version]packets.ReasonCode{
			packets.V31: packets.UnsupportedProtocolVersion, packets.V311: packets.Success,
			packets.V5: packets.Success,
		} {
			p := &packets.Connect{ProtocolVersion: v, ClientID: "c", CleanStart: true}
			require.Equal(t, code, dial(t, b, v).TryConnect(p).ReasonCode, v)
		}
	})
	_, err := shoal.New(shoal.WithAnonymous(),
		shoal.WithCapabilities(shoal.Capabilities{MinimumVersion: 6}))
	require.ErrorContains(t, err, "MinimumVersion is 6")
}

// bridgeTo returns the CONNECT of a mosquitto bridge.
func bridgeTo(v packets.Version) *packets.Connect {
	return &packets.Connect{ProtocolVersion: v, Bridge: true, ClientID: "bridge", CleanStart: true}
}

// A mosquitto bridge marks itself in its protocol version. It does not get its own messages, and
// gets retained messages with RETAIN. Other MQTT 3 clients get their own messages, and new messages
// without RETAIN.
func TestBridgesOfMosquittoGetNoLoopsAndRetain(t *testing.T) {
	for _, v := range []packets.Version{packets.V31, packets.V311} {
		for _, bridge := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				b := start(t)
				p := bridgeTo(v)
				p.Bridge = bridge
				cl := dial(t, b, v)
				require.Equal(t, packets.Success, cl.TryConnect(p).ReasonCode)
				cl.Subscribe(1, "#")
				cl.PublishWith(&packets.Publish{TopicName: "own", QoS: 1, Payload: []byte("m")})
				if !bridge {
					cl.ExpectPublish("own", "m")
				}
				cl.ExpectQuiet()
				other := connect(t, b, "other")
				other.PublishWith(&packets.Publish{
					TopicName: "t", QoS: 1, Retain: true,
					Payload: []byte("m"),
				})
				require.Equal(t, bridge, cl.ExpectPublish("t", "m").Retain)
			})
		}
	}
}

// MQTT 5 has subscription options for that, and no such bit.
func TestBridgeBitIsNoneOfMQTT5(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		cl := dial(t, b, packets.V311)
		cl.SendRaw([]byte{0x10, 13, 0, 4, 'M', 'Q', 'T', 'T', 0x85, 2, 0, 0, 0, 0, 0})
		cl.Close()
		require.Zero(t, b.Metrics().ClientsAccepted)
	})
}

// The reserved flag of a CONNECT must be 0 since MQTT 3.1.1 [MQTT-3.1.2-3]. MQTT 3.1 has no such
// rule.
func TestReservedConnectFlagOf31MayBeSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		old := dial(t, b, packets.V31)
		old.SendRaw([]byte{0x10, 15, 0, 6, 'M', 'Q', 'I', 's', 'd', 'p', 3, 0x03, 0, 0, 0, 1, 'c'})
		old.ExpectBytes(0x20, 2, 0, 0)
		later := dial(t, b, packets.V311)
		later.SendRaw([]byte{0x10, 13, 0, 4, 'M', 'Q', 'T', 'T', 4, 0x03, 0, 0, 0, 1, 'd'})
		later.ExpectClosed()
	})
}

// A server may refuse control characters in topics (section 1.5.4). The broker accepts them,
// because there are clients that send them.
func TestControlCharactersInTopicsAreTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		cl := connect(t, b, "cl")
		for _, topic := range []string{"a\x01", "\x1f", "tab\tin it", "\x7f/\u0080", "\u009f"} {
			cl.Subscribe(1, topic)
			require.Equal(t, packets.Success, cl.Publish(1, topic, "m"))
			cl.ExpectPublish(topic, "m")
		}
	})
}

// An acknowledgement of the wrong QoS does not complete a delivery [MQTT-4.3.2-3] [MQTT-4.3.3-3].
// The message is sent again later, and the client stays connected.
func TestAnswersOfTheOtherQoSEndNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t)
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Manual = true
		sub.Subscribe(2, "t")
		pub := connect(t, b, "pub")
		pub.Publish(1, "t", "one")
		pub.Publish(2, "t", "two")
		one, _ := sub.Expect(packets.TypePublish).(*packets.Publish)
		two, _ := sub.Expect(packets.TypePublish).(*packets.Publish)
		sub.Send(&packets.PubRec{PacketID: one.PacketID})
		rel, _ := sub.Expect(packets.TypePubRel).(*packets.PubRel)
		require.Equal(t, packets.PacketIdentifierNotFound, rel.ReasonCode)
		sub.Send(&packets.PubAck{PacketID: two.PacketID})
		sub.ExpectQuiet()
		sub.Disconnect()
		sub, _ = connectWith(t, b, persistent("sub", false))
		require.True(t, sub.ExpectPublish("t", "one").Dup)
		require.True(t, sub.ExpectPublish("t", "two").Dup)
		sub.ExpectQuiet()
	})
}

// An unknown property, or one that the packet cannot have, is malformed (section 2.2.2.2). A
// repeated property is a protocol error (section 3.3.2.3.3).
func TestPropertyErrorsAreToldApart(t *testing.T) {
	publish := func(props ...byte) []byte {
		body := append([]byte{0, 1, 't', byte(len(props))}, props...)
		return append([]byte{0x30, byte(len(body))}, body...)
	}
	for name, c := range map[string]struct {
		packet []byte
		code   packets.ReasonCode
	}{
		"unknown":           {publish(0x7e, 0), packets.MalformedPacket},
		"of another packet": {publish(0x21, 0, 1), packets.MalformedPacket},
		"twice":             {publish(0x02, 0, 0, 0, 1, 0x02, 0, 0, 0, 1), packets.ProtocolError},
		"no such value":     {publish(0x01, 2), packets.ProtocolError},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := start(t)
				cl := connect(t, b, "cl")
				cl.SendRaw(c.packet)
				cl.ExpectDisconnect(c.code)
			})
		})
	}
}
