package brokertest

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// TestReauthentication checks a re-authentication (section 4.12.1).
func TestReauthentication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newTurns()
		b := startWith(t, shoal.WithAuthenticator(a), shoal.WithSessionsOfAnyPrincipal())
		all, err := b.Subscribe(t.Context(), []string{"#"}, shoal.SubscribeOptions{QoS: 1})
		require.NoError(t, err)
		cl := dial(t, b, packets.V5)
		p := authConnect("I am ann")
		p.Will = &packets.Will{TopicName: "eve/will"}
		cl.Connect(p)
		require.Equal(t, packets.NotAuthorized, cl.Publish(1, "eve/t", "m")) // and cached
		cl.Send(auth(packets.ReAuthenticate, "more"))
		expectAuth(t, cl, packets.ContinueAuthentication, "who? not more")
		c, ctx := a.last()
		require.Equal(t, "ann", c.Principal.Name)
		require.Equal(t, "c", c.ClientID)
		require.NoError(t, ctx.Err())
		cl.Subscribe(1, "t") // other packets go on, as who it was
		require.Equal(t, packets.NotAuthorized, cl.Publish(1, "eve/t", "m"))
		require.Equal(t, packets.Success, cl.Publish(1, "ann/t", "m"))
		cl.Send(auth(packets.ContinueAuthentication, "I am eve"))
		expectAuth(t, cl, packets.Success, "hello eve")
		require.Error(t, ctx.Err(), "the exchange is over")
		require.Equal(t, packets.Success, cl.Publish(1, "eve/t", "m"))
		require.Equal(t, packets.NotAuthorized, cl.Publish(1, "ann/t", "m"))
		cl.Send(auth(packets.ReAuthenticate, "I am ")) // again, in one step
		expectAuth(t, cl, packets.Success, "")
		require.Equal(t, packets.Success, cl.Publish(1, "/t", "m"))
		c, _ = a.last()
		require.Equal(t, "eve", c.Principal.Name)
		cl.Send(auth(packets.ReAuthenticate, "I am eve"))
		expectAuth(t, cl, packets.Success, "hello eve")
		cl.Close()
		for _, want := range []string{"ann/t", "eve/t", "/t", "eve/will"} {
			m, err := all.Next(t.Context())
			require.NoError(t, err)
			require.Equal(t, want, m.TopicName)
		}
	})
}

// TestReauthenticationRefused checks the reason code with which the connection is closed
// [MQTT-4.12.1-1] [MQTT-4.12.1-2].
func TestReauthenticationRefused(t *testing.T) {
	other := auth(packets.ReAuthenticate, "I am ann")
	other.Properties.AuthenticationMethod = packets.Some("other")
	otherLater := auth(packets.ContinueAuthentication, "I am ann")
	otherLater.Properties.AuthenticationMethod = packets.Some("other")
	again := auth(packets.ReAuthenticate, "more")
	for _, tc := range []struct {
		name   string
		send   []packets.Packet
		want   packets.ReasonCode
		reason string
	}{
		{
			"an error at once",
			[]packets.Packet{auth(packets.ReAuthenticate, "fail")},
			packets.NotAuthorized, "",
		},
		// A DISCONNECT cannot have the code Banned.
		{
			"an error later",
			[]packets.Packet{again, auth(packets.ContinueAuthentication, "coded")},
			packets.AdministrativeAction, "because",
		},
		{
			"too large a step",
			[]packets.Packet{auth(packets.ReAuthenticate, "long")},
			packets.PacketTooLarge, "Maximum Packet Size",
		},
		{
			"a panic",
			[]packets.Packet{again, auth(packets.ContinueAuthentication, "panic")},
			packets.UnspecifiedError, "",
		},
		{
			"another method",
			[]packets.Packet{other},
			packets.BadAuthenticationMethod,
			"MQTT-4.12.1-1",
		},
		{
			"another method later",
			[]packets.Packet{again, otherLater},
			packets.BadAuthenticationMethod, "MQTT-4.12.0-5",
		},
		{
			"goes on with nothing",
			[]packets.Packet{auth(packets.ContinueAuthentication, "I am ann")},
			packets.ProtocolError, "MQTT-4.12.1-1",
		},
		{
			"success",
			[]packets.Packet{again, auth(packets.Success, "I am ann")},
			packets.ProtocolError, "MQTT-4.12.0-3",
		},
		{"begins twice", []packets.Packet{again, again}, packets.ProtocolError, "MQTT-4.12.0-3"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a := newTurns()
				b := startWith(t, shoal.WithAuthenticator(a))
				cl := dial(t, b, packets.V5)
				p := authConnect("I am ann")
				p.Properties.MaximumPacketSize = packets.Some(uint32(900))
				cl.Connect(p)
				for i, p := range tc.send {
					cl.Send(p)
					if i < len(tc.send)-1 {
						expectAuth(t, cl, packets.ContinueAuthentication, "who? not more")
					}
				}
				d := cl.ExpectDisconnect(tc.want)
				require.Contains(t, d.Properties.ReasonString.Value, tc.reason)
				for _, ctx := range slices.Clone(a.contexts) {
					<-ctx.Done()
				}
			})
		})
	}
}

// TestReauthenticationAsAnotherPrincipalIsRefused checks that a session stays with the principal
// that created it, even if the client authenticates again while it is connected.
func TestReauthenticationAsAnotherPrincipalIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startWith(t, shoal.WithAuthenticator(newTurns()))
		cl := dial(t, b, packets.V5)
		cl.Connect(authConnect("I am ann"))
		cl.Send(auth(packets.ReAuthenticate, "I am ann"))
		expectAuth(t, cl, packets.Success, "hello ann")
		cl.Send(auth(packets.ReAuthenticate, "I am eve"))
		d := cl.ExpectDisconnect(packets.NotAuthorized)
		require.Contains(t, d.Properties.ReasonString.Value, "belongs to another user")
	})
}

// TestReauthenticationChecksSubscriptionsAgain checks that a client whose new login has fewer
// permissions gets no more messages that it is not allowed to receive.
func TestReauthenticationChecksSubscriptionsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for qos := range packets.QoS(3) {
			a := newTurns()
			a.allow = func(r *shoal.AccessRequest) error {
				if r.Topic == "secret" && r.Principal.Name == "eve" {
					return errRefused
				}
				return nil
			}
			b := startWith(t, shoal.WithAuthenticator(a), shoal.WithSessionsOfAnyPrincipal())
			cl := dial(t, b, packets.V5)
			cl.Connect(authConnect("I am ann"))
			cl.Subscribe(qos, "secret", "public")
			cl.Send(auth(packets.ReAuthenticate, "I am eve"))
			expectAuth(t, cl, packets.Success, "hello eve")
			for _, topic := range []string{"secret", "public"} {
				require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: topic, QoS: qos}))
			}
			cl.ExpectPublish("public", "")
			cl.ExpectQuiet()
		}
	})
}
