//go:build integration

package durability_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// named is an Authenticator that accepts everyone, with the User Name as the name of the Principal.
type named struct{}

func (named) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName}, nil
}

// limited is an Authenticator that accepts everyone, with a queue of three messages.
type limited struct{}

func (limited) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{
		Name: c.ClientID, Limits: &shoal.ClientLimits{QueuedMessages: 3},
	}, nil
}

// TestQueueLimitsOfAPrincipalHoldForItsSuccessor checks that the limits of a client apply to the
// queue of its session after another node has taken over the session, before the client reconnects.
func TestQueueLimitsOfAPrincipalHoldForItsSuccessor(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		sub := mqtt.Connect(t, c, 0, "away", mqtt.Expiry(600))
		sub.Subscribe(1, "t")
		sub.Close()
		c.Kill(0)
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		for range 5 {
			pub.Publish(1, "t", "m")
		}
		require.Equal(t, 3, mqtt.Connect(t, c, 2, "away", mqtt.Expiry(600)).Count(time.Second))
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(limited{})}
	}))
}

// A session still belongs to its Principal after its node failed, and after a new cluster has
// started with the data in the store.
func TestSessionBelongsToItsPrincipal(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		connect := func(node int, name string, clean bool) *packets.ConnAck {
			cl := mqtttest.New(t, c.Dial(t, node), packets.V5)
			defer cl.Close()
			return cl.TryConnect(&packets.Connect{
				ClientID: "c", CleanStart: clean, UserName: packets.Some(name),
				Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(36000))},
			})
		}
		belongs := func(node int) {
			t.Helper()
			require.Equal(t, packets.NotAuthorized, connect(node, "bob", false).ReasonCode)
			require.Equal(t, packets.NotAuthorized, connect(node, "bob", true).ReasonCode)
			ack := connect(node, "ann", false)
			require.Equal(t, packets.Success, ack.ReasonCode)
			require.True(t, ack.SessionPresent)
		}
		require.Equal(t, packets.Success, connect(0, "ann", true).ReasonCode)
		c.Kill(0)
		belongs(1)
		c.StartAgain(0)
		c.AwaitServing(0)
		belongs(0)
		if t.Name() == "TestSessionBelongsToItsPrincipal/shared_store" {
			restartAll(c)
			require.Equal(t, packets.NotAuthorized, connect(1, "bob", false).ReasonCode)
			belongs(2)
		}
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(named{})}
	}))
}

// withoutAnn is named with a source of users from which ann was deleted.
type withoutAnn struct{ named }

func (withoutAnn) UserExists(_ context.Context, name string) (bool, error) { return name != "ann", nil }

// The session of a deleted user ends permanently, wherever it is stored.
func TestSessionOfADeletedUserIsReplaced(t *testing.T) {
	as := func(name string) mqtt.ConnectOption {
		return func(p *packets.Connect) { p.UserName = packets.Some(name) }
	}
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		ids := []string{"a", "b", "c"}
		for _, id := range ids {
			old := mqtt.Connect(t, c, 0, id, as("ann"), mqtt.Expiry(36000))
			old.Subscribe(1, "t")
			old.Disconnect()
		}
		mqtt.Connect(t, c, 1, "pub", mqtt.Clean).Publish(1, "t", "secret")
		for range 2 {
			restartAll(c)
			for node, id := range ids {
				device := mqtt.Connect(t, c, node, id, as("bob"), mqtt.Expiry(36000))
				mqtt.Connect(t, c, 1, "pub", mqtt.Clean).Publish(1, "t", "secret")
				device.ExpectNoMessage(time.Second)
			}
		}
	}, clustertest.WithDisk(), clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAuthenticator(withoutAnn{})}
	}))
}
