package brokertest

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// byTenant gives clients with a ClientID such as "tenant-name" the mount point of their tenant.
// Other clients have no mount point.
func byTenant(c *shoal.Credentials) (*shoal.Principal, error) {
	tenant, _, ok := strings.Cut(c.ClientID, "-")
	if !ok {
		tenant = ""
	}
	return &shoal.Principal{Name: c.ClientID, MountPoint: tenant}, nil
}

// All topics of a client with a mount point are below it. The client does not see the mount point
// and no other topics. Everyone else sees complete topics.
func TestMountPointIsBeforeAllTopicsOfAClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked []string
		b := startWith(t, shoal.WithAuthenticator(door{
			enter: byTenant,
			allow: func(r *shoal.AccessRequest) error {
				asked = append(asked, r.Action.String()+" "+r.Topic+" "+r.Group)
				return nil
			},
		}))
		acme, other, all := connect(t, b, "acme-1"), connect(t, b, "other-1"), connect(t, b, "all")
		own := subscribe(t, b, shoal.SubscribeOptions{QoS: 1}, "acme/#")

		acme.Subscribe(1, "#")
		acme.Subscribe(1, "$share/g/jobs/+")
		other.Subscribe(1, "#")
		all.Subscribe(1, "#")
		require.Equal(t, packets.Success, acme.PublishWith(&packets.Publish{
			TopicName: "jobs/1", QoS: 1, Payload: []byte("x"),
			Properties: packets.Properties{ResponseTopic: packets.Some("answers/1")},
		}))
		for range 2 { // by "#" and for the group
			require.Equal(t, "answers/1", acme.ExpectPublish("jobs/1",
				"x").Properties.ResponseTopic.Value)
		}
		require.Equal(t, "acme/answers/1", all.ExpectPublish("acme/jobs/1",
			"x").Properties.ResponseTopic.Value)
		m, err := own.Next(t.Context())
		require.NoError(t, err)
		require.Equal(t, "acme/jobs/1", m.TopicName)
		other.ExpectQuiet()
		require.Contains(t, asked, "publish acme/jobs/1 ")
		require.Contains(t, asked, "subscribe acme/jobs/+ g")

		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "other/a",
			Payload:   []byte("in"), Properties: packets.Properties{
				ResponseTopic: packets.Some("elsewhere/1"),
			},
		}))
		require.False(t, other.ExpectPublish("a", "in").Properties.ResponseTopic.Set,
			"other-1 could not publish there")
		acme.ExpectQuiet()

		require.Equal(t, []packets.ReasonCode{packets.Success, packets.NoSubscriptionExisted},
			acme.Unsubscribe("#", "acme/#"))
		require.Equal(t, []packets.ReasonCode{packets.Success}, acme.Unsubscribe("$share/g/jobs/+"))
	})
}

// With a mount point, topics that start with '$' cannot be used. Below the mount point, wildcards
// would match them [MQTT-4.7.2-1].
func TestTopicsOfTheServerAreOutsideOfMountPoints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startWith(t, shoal.WithAuthenticator(door{enter: byTenant}))
		c := connect(t, b, "acme-1")
		for _, filter := range []string{"$SYS/#", "$own/+", "$share/g/$SYS/#"} {
			ack := c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: filter}}})
			require.Equal(t, packets.NotAuthorized, ack.ReasonCodes[0], filter)
		}
		for _, filter := range []string{"a/#/b", "$share/g/"} {
			ack := c.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: filter}}})
			require.Equal(t, packets.TopicFilterInvalid, ack.ReasonCodes[0], filter)
		}
		require.Equal(t, packets.NotAuthorized, c.Publish(1, "$SYS/broker/version", "mine"))
		require.Equal(t, packets.NotAuthorized, c.Publish(2, "$own/a", "mine"))
		ack := dial(t, b, packets.V5).TryConnect(&packets.Connect{
			ClientID: "acme-2",
			Will:     &packets.Will{TopicName: "$SYS/a"},
		})
		require.Equal(t, packets.TopicNameInvalid, ack.ReasonCode)
		long := c.Publish(1, strings.Repeat("x", 65535), "")
		require.Equal(t, packets.TopicNameInvalid, long,
			"with the mount point it has no length that PUBLISH can carry")
	})
}

// Retained messages and wills are below the mount point, and topic aliases work in both directions.
func TestMountPointOfRetainedMessagesWillsAndAliases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startWith(t, shoal.WithAuthenticator(door{enter: byTenant}))
		c, _ := connectWith(t, b, &packets.Connect{
			ClientID: "acme-1", CleanStart: true,
			Will: &packets.Will{
				TopicName: "gone", Payload: []byte("w"), QoS: 1,
				Properties: packets.Properties{ResponseTopic: packets.Some("back")},
			},
		})
		alias := packets.Properties{TopicAlias: packets.Some(uint16(1))}
		c.PublishWith(&packets.Publish{
			TopicName: "kept", QoS: 1, Retain: true, Payload: []byte("1"),
			Properties: alias,
		})
		c.PublishWith(&packets.Publish{QoS: 1, Retain: true, Payload: []byte("2"), Properties: alias})

		peer, _ := connectWith(t, b, &packets.Connect{
			ClientID: "acme-2", CleanStart: true,
			Properties: packets.Properties{TopicAliasMaximum: packets.Some(uint16(4))},
		})
		peer.Subscribe(1, "#")
		peer.ExpectPublish("kept", "2")
		all := connect(t, b, "all")
		all.Subscribe(1, "acme/#")
		all.ExpectPublish("acme/kept", "2")
		for range 2 {
			require.Equal(t, packets.Success, all.Publish(1, "acme/live", "3"))
			p := mqtttest.Expect[*packets.Publish](peer)
			require.Contains(t, []string{"live", ""}, p.TopicName)
			peer.Send(&packets.PubAck{PacketID: p.PacketID})
			all.ExpectPublish("acme/live", "3")
		}
		c.Close()
		require.Equal(t, "back", peer.ExpectPublish("gone", "w").Properties.ResponseTopic.Value)
		all.ExpectPublish("acme/gone", "w")
	})
}

// If a session is resumed with another mount point, it loses everything that belongs to the old
// one.
func TestSessionLeavesWhatIsOutsideOfANewMountPoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mount := "acme"
		b := startWith(t, shoal.WithAuthenticator(door{enter: func(*shoal.Credentials) (*shoal.Principal, error) {
			return &shoal.Principal{Name: "u", MountPoint: mount}, nil
		}}))
		c, _ := connectWith(t, b, persistent("c", true))
		c.Subscribe(1, "secret")
		c.Close()
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "acme/secret",
			Payload:   []byte("1"), QoS: 1,
		}))
		mount = "other/"
		c, ack := connectWith(t, b, persistent("c", false))
		require.True(t, ack.SessionPresent)
		require.NoError(t, b.Publish(t.Context(), shoal.Message{
			TopicName: "acme/secret",
			Payload:   []byte("2"), QoS: 1,
		}))
		c.ExpectQuiet()
		require.EqualValues(t, 1, b.Metrics().Dropped[shoal.DropNotAuthorized])
	})
}

func TestMalformedMountPointsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, mount := range []string{"$SYS", "a/+", "#", "a\x00", "/\xff"} {
			b := startWith(t, shoal.WithAuthenticator(door{enter: func(*shoal.Credentials) (*shoal.Principal, error) {
				return &shoal.Principal{MountPoint: mount}, nil
			}}))
			require.Error(t, shoal.CheckMountPoint(mount))
			require.Equal(t, packets.NotAuthorized,
				dial(t, b, packets.V5).TryConnect(&packets.Connect{ClientID: "c"}).ReasonCode, mount)
		}
	})
}

// An Authenticator can set limits for one client, which do not affect others.
func TestLimitsOfOneClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startWith(t, shoal.WithAuthenticator(door{enter: func(c *shoal.Credentials) (*shoal.Principal, error) {
			p := &shoal.Principal{Name: c.ClientID}
			if c.ClientID == "small" {
				p.Limits = &shoal.ClientLimits{
					Rate: shoal.RateLimit{
						MessagesPerSecond: 0.001, MessagesBurst: 2,
						Action: shoal.RateRefuse,
					}, ReceiveMaximum: 3, MaximumPacketSize: 200,
					Subscriptions: 1, SessionExpiryMaximum: 60, KeepAliveMaximum: 30, QueuedMessages: 2,
					InFlight: 1,
				}
			}
			return p, nil
		}}), shoal.WithLimits(shoal.Limits{WhenFull: shoal.QueueDropNewest}))
		small, ack := connectWith(t, b, persistent("small", true))
		require.EqualValues(t, 3, ack.Properties.ReceiveMaximum.Value)
		require.EqualValues(t, 200, ack.Properties.MaximumPacketSize.Value)
		require.EqualValues(t, 60, ack.Properties.SessionExpiryInterval.Value)
		require.EqualValues(t, 30, ack.Properties.ServerKeepAlive.Value)
		large, ack := connectWith(t, b, persistent("large", true))
		require.EqualValues(t, 1024, ack.Properties.ReceiveMaximum.Value)
		require.False(t, ack.Properties.ServerKeepAlive.Set)

		small.Subscribe(1, "a")
		require.Equal(t, packets.QuotaExceeded,
			small.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: "b"}}}).ReasonCodes[0])
		large.Subscribe(1, "x", "y")
		for i, want := range []packets.ReasonCode{
			packets.NoMatchingSubscribers,
			packets.NoMatchingSubscribers, packets.QuotaExceeded,
		} {
			require.Equal(t, want, small.Publish(1, "nobody", ""), i)
		}
		require.Equal(t, packets.NoMatchingSubscribers,
			large.Publish(1, "nobody", strings.Repeat("x", 300)))

		small.Manual = true
		for _, n := range []string{"1", "2", "3"} {
			large.Publish(1, "a", n)
		}
		first := small.ExpectPublish("a", "1")
		small.ExpectQuiet() // one in flight
		require.EqualValues(t, 1, b.Metrics().Dropped[shoal.DropQueueFull])
		small.Send(&packets.PubAck{PacketID: first.PacketID})
		small.ExpectPublish("a", "2")
		small.PublishAsync(&packets.Publish{
			TopicName: "a", QoS: 1, PacketID: 9,
			Payload: make([]byte, 300),
		})
		small.ExpectDisconnect(packets.PacketTooLarge)
	})
}
