package behaviour_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

var errStoreAway = errors.New("the store is away")

// withSharedStore runs fn with three nodes that share a store.
func withSharedStore(t *testing.T,
	fn func(t *testing.T, c *clustertest.Cluster, store *clustertest.SharedStorage),
) {
	t.Helper()
	store := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) { fn(t, c, store) },
		clustertest.WithSharedStorage(store))
}

// A session that a Clean Start has ended stays ended if its node fails right after the CONNACK
// [MQTT-3.1.2-4].
func TestCleanStartSurvivesTheFailureOfItsNode(t *testing.T) {
	t.Parallel()
	for _, expiry := range []uint32{0, 600} {
		check := func(t *testing.T, c *clustertest.Cluster) {
			r := bubble.RolesOf(t, c)
			mqtt.Connect(t, c, r.Other, "c", mqtt.Expiry(600)).Subscribe(1, "old")
			bubble.DelayAll(c, 20*time.Millisecond)
			mqtt.Connect(t, c, r.Other, "c", mqtt.Clean, mqtt.Expiry(expiry))
			c.Cut(r.Other, r.Leader)
			c.Kill(r.Other)
			again := mqtt.Connect(t, c, r.Leader, "c", mqtt.Expiry(600))
			require.Equal(t, expiry > 0, again.Ack.SessionPresent)
			require.Equal(t, []packets.ReasonCode{packets.NoSubscriptionExisted},
				again.Unsubscribe("old"))
		}
		t.Run(fmt.Sprint("replicated log, expiry ", expiry), func(t *testing.T) {
			bubble.In(t, check)
		})
		t.Run(fmt.Sprint("shared store, expiry ", expiry), func(t *testing.T) {
			bubble.In(t, check, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
		})
	}
}

// A node does not read from a client whose SUBSCRIBE or UNSUBSCRIBE waits for the cluster. If the
// client leaves meanwhile, another member gets the messages of its group.
func TestMemberThatLeavesWhileItWaitsTakesNoMessage(t *testing.T) {
	t.Parallel()
	for name, request := range map[string]packets.Packet{
		"SUBSCRIBE": &packets.Subscribe{
			PacketID: 9, Subscriptions: []packets.Subscription{{TopicFilter: "new"}},
		},
		"UNSUBSCRIBE": &packets.Unsubscribe{PacketID: 9, TopicFilters: []string{"old"}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				stays := mqtt.Connect(t, c, r.Leader, "stays", mqtt.Clean)
				stays.Subscribe(2, "$share/g/t")
				pub := mqtt.Connect(t, c, r.Other, "pub", mqtt.Clean)
				for _, leaves := range []bool{true, false} {
					member := mqtt.Connect(t, c, r.Other, "member", mqtt.Clean)
					member.Subscribe(2, "$share/g/t", "old")
					c.Pause(r.Publisher) // the request waits for this node
					member.Send(request)
					time.Sleep(100 * time.Millisecond)
					recipient := member
					if leaves {
						member.Close()
						recipient = stays
					}
					require.Equal(t, packets.Success, pub.Publish(2, "t", "once"))
					time.Sleep(200 * time.Millisecond)
					c.Resume(r.Publisher)
					if !leaves {
						member.Next() // the answer
					}
					mqtt.Once(recipient)
				}
			})
		})
	}
}

func retainedWill(p *packets.Connect) {
	p.Will = &packets.Will{TopicName: "state", Payload: []byte("offline"), QoS: 1, Retain: true}
}

// A will that the store has delayed still comes, but replaces nothing that was retained or deleted
// after it was due.
func TestLateWillDoesNotReplaceALaterRetainedMessage(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	t.Parallel()
	for name, test := range map[string]struct {
		publishes bool
		payload   string
		want      []string
	}{
		"replaced":  {true, "online", []string{"online"}},
		"deleted":   {true, "", nil},
		"unchanged": {false, "", []string{"offline"}},
	} {
		t.Run(name, func(t *testing.T) {
			withSharedStore(t, func(t *testing.T, c *clustertest.Cluster,
				store *clustertest.SharedStorage,
			) {
				watcher := mqtt.Connect(t, c, 2, "watcher", mqtt.Clean)
				watcher.Subscribe(0, "state")
				device := mqtt.Connect(t, c, 0, "device", mqtt.Clean, retainedWill)
				store.Fail(errStoreAway)
				device.PublishRetained(0, "state", "first")
				watcher.ExpectPublish("state", "first")
				stored := mqtt.Dial(t, c, 0) // so that this node notices the failure
				mqtt.SendConnect(stored, "stored", mqtt.Expiry(600))
				time.Sleep(6 * time.Second)
				device.Close()
				device = mqtt.Connect(t, c, 1, "device", mqtt.Clean)
				time.Sleep(7 * time.Second) // the pauses between the attempts grow
				store.Fail(nil)
				time.Sleep(2 * time.Second)
				if test.publishes {
					require.False(t, device.PublishRetained(1, "state", test.payload).IsError())
					watcher.ExpectPublish("state", test.payload)
				}
				watcher.ExpectPublish("state", "offline")
				time.Sleep(time.Second)
				list, err := c.Node(2).Broker().Retained("state")
				require.NoError(t, err)
				var got []string
				for _, m := range list {
					got = append(got, string(m.Payload))
				}
				require.Equal(t, test.want, got)
			})
		})
	}
}

// Devices connect again at various moments while the store is unavailable for six
// seconds. Each subscriber gets the will of each connection that was taken over
// [MQTT-3.1.2-8].
func TestWillOfATakeoverComesAlthoughTheStoreIsAway(t *testing.T) {
	longtest.Only(t, "128 takeovers")
	t.Parallel()
	for name, fault := range map[string]func(*clustertest.SharedStorage){
		"fails": func(s *clustertest.SharedStorage) { s.Fail(errStoreAway) },
		"hangs": (*clustertest.SharedStorage).Hang,
	} {
		t.Run(name, func(t *testing.T) {
			withSharedStore(t, func(t *testing.T, c *clustertest.Cluster,
				store *clustertest.SharedStorage,
			) {
				takeOverWhileAway(t, c, store, fault)
			})
		})
	}
}

func takeOverWhileAway(t *testing.T, c *clustertest.Cluster, store *clustertest.SharedStorage,
	fault func(*clustertest.SharedStorage),
) {
	const moments, kinds = 8, 16
	var subscribers []*mqtttest.Client
	for i := range 9 {
		expiry, qos := []uint32{0, 0, 600}[i/3], []packets.QoS{0, 1, 1}[i/3]
		sub := mqtt.Connect(t, c, i%3, fmt.Sprint("sub", i), mqtt.Expiry(expiry))
		sub.Manual = false
		sub.Subscribe(qos, "will/#")
		subscribers = append(subscribers, sub)
	}
	expiry := func(i int) mqtt.ConnectOption { return mqtt.Expiry(uint32(i & 1 * 600)) }
	var want []string
	for i := range moments * kinds {
		id := fmt.Sprint(i/kinds, "-", i%kinds)
		want = append(want, id)
		mqtt.Connect(t, c, 0, id, expiry(i), mqtt.Will("will/"+id, id, 1, 0),
			func(p *packets.Connect) { p.Will.Retain = i&2 != 0 })
	}
	fault(store)
	time.AfterFunc(6*time.Second, func() {
		store.Fail(nil)
		store.Resume()
	})
	for i, id := range want {
		mqtt.SendConnect(mqtt.Dial(t, c, i>>2&1), id, expiry(i), mqtt.Will("second", id, 1, 0),
			func(p *packets.Connect) { p.CleanStart = i&8 != 0 })
		if i%kinds == kinds-1 {
			time.Sleep(900 * time.Millisecond)
		}
	}
	time.Sleep(20 * time.Second)
	for i, sub := range subscribers {
		var got []string
		for _, p := range readAll(t, sub, 100*time.Millisecond) {
			got = append(got, string(p.Payload))
		}
		missing := slices.DeleteFunc(slices.Clone(want), func(id string) bool {
			return slices.Contains(got, id)
		})
		assert.Empty(t, missing, "subscriber %d", i)
	}
}

// A node starts to refuse messages just while it tells the others that it publishes a will. The
// next attempt counts as a repetition, which subscribers with QoS 0 do not get. So they must get
// the first one.
func TestWillComesAlthoughTheStoreBeginsToRefuse(t *testing.T) {
	t.Parallel()
	withSharedStore(t, func(t *testing.T, c *clustertest.Cluster,
		store *clustertest.SharedStorage,
	) {
		const devices = 30
		r := bubble.RolesOf(t, c)
		sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
		sub.Subscribe(0, "state")
		for i := range devices {
			mqtt.Connect(t, c, r.Other, fmt.Sprint(i), retainedWill)
		}
		stored := mqtt.Connect(t, c, r.Other, "stored", mqtt.Expiry(600))
		bubble.DelayAll(c, 25*time.Millisecond)
		store.Fail(errStoreAway)
		stored.Close() // the first write that fails
		time.Sleep(4500 * time.Millisecond)
		for i := range devices {
			mqtt.SendConnect(mqtt.Dial(t, c, r.Other), fmt.Sprint(i))
			time.Sleep(30 * time.Millisecond)
		}
		store.Fail(nil)
		require.Len(t, readAll(t, sub, 10*time.Second), devices)
	})
}

// A store that is full gets only so much more. Then new sessions and subscriptions are refused,
// and a client can still connect and empty its queue.
func TestFullStoreRefusesNewSessionsInTheEnd(t *testing.T) {
	longtest.Only(t, "64 MiB of subscriptions")
	store := clustertest.NewSharedStorage()
	bubble.Of(t, 1, func(t *testing.T, c *clustertest.Cluster) {
		reader := mqtt.Connect(t, c, 0, "reader", mqtt.Expiry(600))
		reader.Subscribe(1, "t")
		reader.Disconnect()
		require.NoError(t, c.Node(0).Broker().Publish(t.Context(),
			shoal.Message{TopicName: "t", Payload: []byte("once"), QoS: 1}))
		store.Fill(true)
		greedy := mqtt.Connect(t, c, 0, "greedy", mqtt.Expiry(600))
		filter := strings.Repeat("x", 60_000)
		for n := 0; greedy.MaySubscribe(filter); n++ {
			require.Less(t, n, 1000, "no subscription is refused")
			greedy.Unsubscribe(filter)
		}
		connect := func() packets.ReasonCode {
			late := mqtt.Dial(t, c, 0)
			mqtt.SendConnect(late, "late", mqtt.Expiry(600))
			return mqtttest.Expect[*packets.ConnAck](late).ReasonCode
		}
		require.Equal(t, packets.QuotaExceeded, connect())
		reader = mqtt.Connect(t, c, 0, "reader", mqtt.Expiry(600))
		mqtt.Once(reader)
		reader.Subscribe(1, "t")
		store.Fill(false)
		time.Sleep(2 * time.Second)
		require.Equal(t, packets.Success, connect())
	}, clustertest.WithSharedStorage(store))
}
