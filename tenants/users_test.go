package tenants_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// withUsers returns nodes with built-in users, and the users of the first node.
func withUsers(t *testing.T, options ...clustertest.Option) (*clustertest.Cluster, *builtin.Users) {
	all := make([]*builtin.Users, 3)
	longtest.Cluster(t)
	c := clustertest.New(t, 3, append(options, clustertest.WithBroker(func(i int) []shoal.Option {
		u, err := builtin.New(builtin.Config{})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, u.Close()) })
		all[i] = u
		return []shoal.Option{shoal.WithAuthenticator(u)}
	}))...)
	for i, u := range all {
		u.Attach(c.Node(i).Broker())
	}
	return c, all[0]
}

var joinWorkers = []acl.Rule{{Effect: acl.Allow, Actions: acl.Subscribe, Filter: workers}}

func TestRuleOfANewUserClosesAGroupOnAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, u := withUsers(t)
		_, password, err := u.Create(t.Context(),
			builtin.User{Name: "ann", Rules: []acl.Rule{{Effect: acl.Allow, Filter: "#"}}}, "")
		require.NoError(t, err)
		w := &world{t: t, cluster: c}
		var devices []*mqtttest.Client
		for node := range 3 {
			devices = append(devices, w.connect(node, password, fmt.Sprint("device", node)))
			devices[node].Subscribe(1, workers)
		}
		_, _, err = u.Create(t.Context(), builtin.User{Name: "backend", Rules: joinWorkers}, "")
		require.NoError(t, err)
		publishSome(t, devices[0], "flood", "a", 6)
		for _, device := range devices {
			require.Zero(t, device.Count(time.Second))
			require.False(t, device.MaySubscribe(workers))
		}
		require.NoError(t, u.Delete(t.Context(), "backend", shoal.AnyVersion))
		require.True(t, devices[2].MaySubscribe(workers))
	})
}

func TestConnectionsOfAUserCountOnAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, u := withUsers(t)
		_, password, err := u.Create(t.Context(), builtin.User{Name: "ann", Limits: builtin.Limits{Connections: 2}}, "")
		require.NoError(t, err)
		send := func(node int, id string) *mqtttest.Client {
			client := mqtttest.New(t, c.Dial(t, node), packets.V5)
			client.Send(&packets.Connect{
				ProtocolVersion: packets.V5, ClientID: id, CleanStart: true,
				UserName: packets.Some("ann"), Password: []byte(password),
			})
			return client
		}
		answer := func(client *mqtttest.Client) packets.ReasonCode {
			return client.Expect(packets.TypeConnAck).(*packets.ConnAck).ReasonCode
		}

		// Of many clients that come at once, exactly as many get in as there is space
		// for.
		for range 10 {
			var all, admitted []*mqtttest.Client
			for i := range 12 {
				all = append(all, send(i%3, fmt.Sprint("client", i)))
			}
			for _, client := range all {
				if code := answer(client); code == packets.Success {
					admitted = append(admitted, client)
				} else {
					require.Equal(t, packets.QuotaExceeded, code)
				}
			}
			require.Len(t, admitted, 2)
			for _, client := range admitted {
				client.Disconnect()
			}
		}

		require.Equal(t, packets.Success, answer(send(0, "a")))
		require.Equal(t, packets.Success, answer(send(1, "b")))
		require.Equal(t, packets.QuotaExceeded, answer(send(2, "c")))
		require.Equal(t, packets.Success, answer(send(2, "b")), "it moves")
		c.Kill(2)
		time.Sleep(10 * time.Second)
		require.Equal(t, packets.Success, answer(send(1, "c")), "the client of the failed node is gone")
		require.Equal(t, packets.QuotaExceeded, answer(send(1, "d")))
	})
}

// The clients of a node that is cut off move at once, and more of them come than there is space
// for.
func TestConnectionsOfAUserWhileANodeIsCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 100
		c, u := withUsers(t)
		_, password, err := u.Create(t.Context(), builtin.User{Name: "ann", Limits: builtin.Limits{Connections: limit}}, "")
		require.NoError(t, err)
		connect := func(prefix string, count int, nodes ...int) (admitted int) {
			var all []*mqtttest.Client
			for i := range count {
				client := mqtttest.New(t, c.Dial(t, nodes[i%len(nodes)]), packets.V5)
				client.Send(&packets.Connect{
					ProtocolVersion: packets.V5, ClientID: fmt.Sprint(prefix, i), CleanStart: true,
					UserName: packets.Some("ann"), Password: []byte(password),
				})
				all = append(all, client)
			}
			for _, client := range all {
				if client.Expect(packets.TypeConnAck).(*packets.ConnAck).ReasonCode == packets.Success {
					admitted++
				}
			}
			return admitted
		}
		leader := c.Leader()
		follower := (leader + 1) % 3
		away := (leader + 2) % 3
		require.Equal(t, limit, connect("first", 2*limit, away))
		c.Partition([]int{away}, []int{leader, follower})
		require.Equal(t, limit, connect("moved", 2*limit, leader, follower))
		time.Sleep(15 * time.Second)
		c.Heal()
		c.AwaitServing(away)
		require.Zero(t, connect("late", 3, leader, follower, away))
	})
}
