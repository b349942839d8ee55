package brokertest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// door is an Authenticator and an Authorizer that consists of functions.
type door struct {
	enter func(*shoal.Credentials) (*shoal.Principal, error)
	allow func(*shoal.AccessRequest) error
}

func (d door) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if d.enter == nil {
		return &shoal.Principal{Name: c.UserName}, nil
	}
	return d.enter(c)
}

func (d door) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if d.allow == nil {
		return nil
	}
	return d.allow(r)
}

// TestAuthenticator checks the reason code of a refused client in all versions.
func TestAuthenticator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			err         error
			want, want3 packets.ReasonCode
		}{
			{errRefused, packets.NotAuthorized, packets.NotAuthorized},
			{
				refuse(packets.BadUserNameOrPassword), packets.BadUserNameOrPassword,
				packets.BadUserNameOrPassword,
			},
			{refuse(packets.Banned), packets.Banned, packets.NotAuthorized},
			// The code is not a failure.
			{refuse(packets.Success), packets.NotAuthorized, packets.NotAuthorized},
			// A CONNACK cannot have this code.
			{refuse(packets.ServerShuttingDown), packets.ServerUnavailable, packets.ServerUnavailable},
			{refuse(packets.TopicFilterInvalid), packets.TopicNameInvalid, packets.ServerUnavailable},
			{refuse(packets.MessageRateTooHigh), packets.QuotaExceeded, packets.ServerUnavailable},
			{
				refuse(packets.KeepAliveTimeout), packets.ImplementationSpecificError,
				packets.ServerUnavailable,
			},
		} {
			b := startWith(t, shoal.WithAuthenticator(door{enter: func(*shoal.Credentials) (*shoal.Principal, error) { return nil, c.err }}))
			cl := dial(t, b, packets.V5)
			require.Equal(t, c.want, cl.TryConnect(&packets.Connect{
				ClientID:   "c",
				CleanStart: true,
			}).ReasonCode)
			cl.ExpectClosed()
			cl = dial(t, b, packets.V311)
			require.Equal(t, c.want3, cl.TryConnect(&packets.Connect{
				ClientID:   "c",
				CleanStart: true,
			}).ReasonCode)
			cl.ExpectClosed()
			require.Zero(t, b.Metrics().Sessions)
		}
	})
}

func TestCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got *shoal.Credentials
		b := startWith(t, shoal.WithAuthenticator(door{enter: func(c *shoal.Credentials) (*shoal.Principal, error) {
			got = c
			return nil, nil
		}}))
		connectWith(t, b, &packets.Connect{
			ClientID: "c", CleanStart: true, UserName: packets.Some("u"),
			Password: []byte("p"), Properties: packets.Properties{
				UserProperties: []packets.UserProperty{{Key: "k", Value: "v"}},
			},
		})
		require.Equal(t, "c u p inprocess true true",
			fmt.Sprintf("%s %s %s %s %v %v", got.ClientID, got.UserName, got.Password, got.Listener,
				got.HasUserName, got.HasPassword))
		require.Equal(t, []packets.UserProperty{{Key: "k", Value: "v"}}, got.UserProperties)
		connectWith(t, b, &packets.Connect{CleanStart: true})
		require.False(t, got.HasUserName || got.HasPassword)
		require.Empty(t, got.ClientID)
	})
}

func TestAuthorizer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var codes sync.Map // topic → error
		b := startWith(t, shoal.WithAuthenticator(door{allow: func(r *shoal.AccessRequest) error {
			if err, ok := codes.Load(r.Topic); ok {
				return err.(error)
			}
			return nil
		}}))
		codes.Store("denied", errRefused)
		codes.Store("quota", refuse(packets.QuotaExceeded))
		codes.Store("banned", refuse(packets.Banned)) // not allowed in PUBACK, PUBREC and SUBACK
		codes.Store("#", errRefused)
		sub := connect(t, b, "sub")
		ack := sub.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{
			{TopicFilter: "ok", QoS: 1},
			{TopicFilter: "denied"},
			{TopicFilter: "quota"},
			{TopicFilter: "banned"},
			{TopicFilter: "$share/g/denied"},
			{TopicFilter: "#"},
			{TopicFilter: "+", QoS: 2},
		}})
		require.Equal(t, []packets.ReasonCode{
			1, packets.NotAuthorized, packets.QuotaExceeded, packets.NotAuthorized,
			packets.NotAuthorized, packets.NotAuthorized, 2,
		}, ack.ReasonCodes)
		pub := connect(t, b, "pub")
		for range 2 { // the second time from the cache
			for qos := packets.QoS(1); qos <= 2; qos++ {
				require.Equal(t, packets.NotAuthorized, pub.Publish(qos, "denied", "m"))
				require.Equal(t, packets.QuotaExceeded, pub.Publish(qos, "quota", "m"))
				require.Equal(t, packets.NotAuthorized, pub.Publish(qos, "banned", "m"))
				require.Equal(t, packets.Success, pub.Publish(qos, "ok", "m"))
				require.Equal(t, qos, sub.ExpectPublish("ok", "m").QoS)
			}
			pub.Publish(0, "denied", "m")
		}
		// MQTT 3 cannot refuse a message. A refused one is acknowledged [MQTT-3.3.5-2] and dropped.
		old := dial(t, b, packets.V311)
		old.Connect(&packets.Connect{ClientID: "old", CleanStart: true})
		old.Publish(1, "denied", "m")
		old.Publish(2, "denied", "m")
		old.Publish(2, "ok", "last")
		sub.ExpectPublish("ok", "last")
		sub.ExpectQuiet()
		pub.ExpectQuiet() // its messages of QoS 0 have been dealt with
		require.EqualValues(t, 16, b.Metrics().Dropped[shoal.DropNotAuthorized])
		codes.Delete("denied")
		require.Equal(t, packets.NotAuthorized, pub.Publish(1, "denied", "m"))
		b.InvalidateAuthorization()
		require.Equal(t, packets.Success, pub.Publish(1, "denied", "m"))
	})
}
