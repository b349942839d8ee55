//go:build integration

package durability_test

import (
	"fmt"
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

func user(name string) mqtt.ConnectOption {
	return func(p *packets.Connect) { p.UserName = packets.Some(name) }
}

// impatientWithUsers is shortTimeout with users, each of whom owns their sessions.
func impatientWithUsers(int) []shoal.Option {
	return []shoal.Option{
		shoal.WithAuthenticator(named{}),
		shoal.WithLimits(shoal.Limits{ConnectTimeout: 500 * time.Millisecond}),
	}
}

// connectSlowly sends a CONNECT to a node whose proposals take longer and longer, each time for
// another ClientID. So the time runs out in each step of a CONNECT. It returns those that were
// refused.
func connectSlowly(t *testing.T, c *clustertest.Cluster, r bubble.Roles, prepare func(id string),
	opts ...mqtt.ConnectOption,
) (refused []string) {
	t.Helper()
	node, leader := c.Node(r.Other).Name, c.Node(r.Leader).Name
	for _, ms := range []int{60, 100, 140, 200, 300, 600} {
		delay := time.Duration(ms) * time.Millisecond
		id := delay.String()
		prepare(id)
		c.Network().SetDelay(node, leader, delay)
		cl := mqtt.Dial(t, c, r.Other)
		mqtt.SendConnect(cl, id, append(opts, user("ann"))...)
		if mqtttest.Expect[*packets.ConnAck](cl).ReasonCode.IsError() {
			refused = append(refused, id)
		}
		cl.Close()
		c.Network().SetDelay(node, leader, 0)
		time.Sleep(2 * time.Second)
	}
	require.NotEmpty(t, refused)
	return refused
}

// A client does not know of a session that its refused CONNECT would have started [MQTT-3.2.2-4].
func TestRefusedFirstConnectLeavesNoSession(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		for i, id := range connectSlowly(t, c, r, func(string) {}, mqtt.Expiry(3600)) {
			node := []int{r.Other, r.Leader}[i%2]
			again := mqtt.Connect(t, c, node, id, user("ann"), mqtt.Expiry(3600))
			require.False(t, again.Ack.SessionPresent, id)
		}
	}, clustertest.WithBroker(impatientWithUsers))
}

// The ClientID is free for other users when its session has ended, even after a refused CONNECT.
// Until then the session stays as it is.
func TestRefusedConnectDoesNotReserveTheClientID(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		for _, owner := range []int{r.Publisher, r.Other} {
			for _, how := range []mqtt.ConnectOption{mqtt.Expiry(20), mqtt.Clean} {
				refused := connectSlowly(t, c, r, func(id string) {
					mqtt.Connect(t, c, owner, id, user("ann"), mqtt.Expiry(20)).Disconnect()
				}, how)
				time.Sleep(100 * time.Second) // a move that has begun delays the expiry
				for _, id := range refused {
					mqtt.Connect(t, c, r.Leader, id, user("bob")).Disconnect()
				}
				time.Sleep(time.Second)
			}
		}
		refused := connectSlowly(t, c, r, func(id string) {
			mqtt.Connect(t, c, r.Publisher, id, user("ann"), mqtt.Expiry(3600)).Disconnect()
		}, mqtt.Expiry(3600))
		for _, id := range refused {
			other := mqtt.Dial(t, c, r.Leader)
			mqtt.SendConnect(other, id, user("bob"))
			require.Equal(t, packets.NotAuthorized, mqtttest.Expect[*packets.ConnAck](other).ReasonCode)
			again := mqtt.Connect(t, c, r.Leader, id, user("ann"), mqtt.Expiry(3600))
			require.True(t, again.Ack.SessionPresent, id)
		}
	}, clustertest.WithBroker(impatientWithUsers))
}

// A refused Clean Start has ended the session. The log may learn of that end after the refusal,
// because the changes of other sessions are on their way.
func TestRefusedCleanStartBehindOtherChangesFreesTheClientID(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		var ids []string
		for i := range 20 {
			id := fmt.Sprint("device-", i)
			ids = append(ids, id)
			mqtt.Connect(t, c, r.Other, id, user("ann"), mqtt.Expiry(5)).Disconnect()
		}
		time.Sleep(100 * time.Millisecond)
		c.Network().SetDelay(c.Node(r.Other).Name, c.Node(r.Leader).Name, 130*time.Millisecond)
		var clients []*mqtttest.Client
		for _, id := range ids {
			cl := mqtt.Dial(t, c, r.Other)
			mqtt.SendConnect(cl, id, mqtt.Clean, user("ann"))
			clients = append(clients, cl)
			time.Sleep(70 * time.Millisecond)
		}
		refused := 0
		for _, cl := range clients {
			if mqtttest.Expect[*packets.ConnAck](cl).ReasonCode.IsError() {
				refused++
			}
			cl.Close()
		}
		require.Positive(t, refused)
		bubble.DelayAll(c, 0)
		time.Sleep(40 * time.Second) // a CONNECT that has begun delays the expiry
		for _, id := range ids {
			mqtt.Connect(t, c, r.Leader, id, user("bob")).Disconnect()
		}
	}, clustertest.WithBroker(impatientWithUsers))
}
