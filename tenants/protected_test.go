package tenants_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func protecting(names ...string) setup {
	return setup{options: []shoal.Option{queuesOf(5), shoal.WithRefuseWhenFull(names...)}}
}

func TestNamesOfProtectedConsumers(t *testing.T) {
	for name, want := range map[string]string{
		"client:":                    "empty",
		"group:":                     "empty",
		"client: backend":            "space",
		"clients:backend":            "client:CLIENTID",
		"$share/workers/#":           "group:SHARENAME",
		"group:$share/workers/#":     "only the ShareName",
		"client:$shoal/bridge/sink":  "name a bridge without",
		"client:$shoal/tenant/acme/": "empty",
	} {
		_, err := shoal.New(shoal.WithAnonymous(), shoal.WithRefuseWhenFull(name))
		require.ErrorContains(t, err, want, name)
	}
	inBubble(t, protecting("client:bakend", "group:wokers", "backend"), func(t *testing.T, w *world) {
		w.leave(0, "", "backend", workers)
		warnings := w.status().Warnings
		require.Len(t, mentions(warnings, `["client:bakend" "group:wokers"]`), 1)
		require.Len(t, mentions(warnings, "does not protect the client"), 1)
	})
}

func TestProtectedClientWithACleanSession(t *testing.T) {
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		w := start(protecting("client:backend"))
		backend := w.hang(0, "backend", "flood")
		c := w.connect(1, "", "publisher")
		accepted := publishSome(t, c, "flood", "a", 10)
		require.Less(t, accepted, 10)
		status := w.status()
		require.Len(t, mentions(status.Problems, `the queue of the client "backend"`), 1)
		require.Len(t, mentions(status.Warnings, "end with its connection"), 1)

		old := mqtttest.New(t, w.dial(2), packets.V311)
		old.Connect(&packets.Connect{ClientID: "old", CleanStart: true, UserName: packets.Some("ann")})
		old.PublishAsync(&packets.Publish{QoS: 1, TopicName: "flood"})
		old.ExpectNothing(time.Second)

		// It may have to publish before it acknowledges.
		require.Equal(t, packets.Success, backend.Publish(1, "flood", "its own"))
		backend.Close()
		old.Expect(packets.TypePubAck)
		time.Sleep(time.Second) // each node is told by itself that the queue is gone
		require.Equal(t, 10, publishSome(t, c, "flood", "b", 10))
	})
}

func TestProtectionFollowsAReload(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		w := start(protecting())
		reload := func(limit int, names ...string) {
			w.eachBroker(func(b *shoal.Broker) error {
				inventory.Of(b).SetRefusing(names, nil)
				return b.SetLimits(shoal.Limits{QueuedMessages: limit})
			})
			time.Sleep(3 * time.Second) // a session may fall asleep
		}
		w.leave(0, "", "backend", "flood")
		c := w.connect(1, "", "publisher")
		require.Equal(t, 5, publishSome(t, c, "flood", "a", 5))
		reload(5)
		reload(5, "client:backend")
		require.Zero(t, publishSome(t, c, "flood", "b", 5))
		reload(20, "client:backend")
		require.Equal(t, 5, publishSome(t, c, "flood", "c", 5))
		reload(10, "client:backend")
		require.Zero(t, publishSome(t, c, "flood", "d", 5))
		reload(10)
		require.Equal(t, 5, publishSome(t, c, "flood", "e", 5))
		require.Equal(t, 10, w.connect(2, "", "backend", persistent).Count(time.Second))
	})
}

func TestExpiredMessagesStopNoPublisher(t *testing.T) {
	inBubble(t, protecting("client:backend"), func(t *testing.T, w *world) {
		w.leave(0, "", "backend", "flood")
		c := w.connect(0, "", "publisher")
		for range 5 {
			p := &packets.Publish{QoS: 1, TopicName: "flood"}
			p.Properties.MessageExpiryInterval = packets.Some(uint32(2))
			require.Equal(t, packets.Success, c.PublishWith(p))
		}
		require.Zero(t, publishSome(t, c, "flood", "a", 1))
		time.Sleep(3 * time.Second)
		require.Equal(t, 5, publishSome(t, c, "flood", "b", 5))
	})
}

func TestProtectedClientMovesAndFailsOver(t *testing.T) {
	for name, shared := range longtest.Cases(t, map[string]bool{"log": false, "store": true}, "store") {
		t.Run(name, func(t *testing.T) {
			s := protecting("client:backend")
			s.sharedStore = shared
			inCluster(t, s, func(t *testing.T, w *world) {
				w.leave(2, "", "backend", "flood")
				c := w.connect(1, "", "publisher")
				accepted := publishSome(t, c, "flood", "a", 10)
				backend := w.hang(0, "backend", "flood", persistent)
				time.Sleep(time.Second)
				require.Zero(t, publishSome(t, c, "flood", "b", 5))
				backend.Close()
				time.Sleep(time.Second)
				w.kill(0)
				require.Zero(t, publishSome(t, c, "flood", "c", 5))
				require.Equal(t, accepted, w.connect(2, "", "backend", persistent).Count(time.Second))
			})
		})
	}
}

func TestProtectedGroupRefusesOnlyWithoutRoom(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		w := start(protecting("group:workers"))
		for node := range 3 {
			w.leave(node%2, "", fmt.Sprint("worker", node), workers)
		}
		accepted := publishSome(t, w.connect(2, "", "publisher"), "flood", "a", 8)
		for node := range 3 {
			accepted += burst(w.connect(node, "", "publisher"), fmt.Sprint(node, "-"), 30)
			time.Sleep(100 * time.Millisecond)
		}
		require.GreaterOrEqual(t, accepted, 15)
		require.Less(t, accepted, 60)
		require.NotEmpty(t, mentions(w.status().Problems, workers))
		require.Equal(t, accepted, w.connect(2, "", "worker0", persistent).Count(2*time.Second))
		require.Empty(t, w.status().Problems)
	})
}

// The standbys have space, but get nothing while the active member is
// connected.
func TestProtectedStickyGroupRefusesWhileItsActiveMemberIsFull(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, start func(setup) *world) {
		s := protecting("group:workers")
		s.options = append(s.options, shoal.WithSharedStrategy(shoal.SharedSticky))
		w := start(s)
		w.leave(0, "", "absent", workers)
		active := w.hang(1, "active", workers, persistent)
		standby := w.connect(2, "", "standby", persistent)
		standby.Subscribe(1, workers)
		accepted := 0
		for node := range 3 {
			accepted += burst(w.connect(node, "", "publisher"), fmt.Sprint(node, "-"), 8)
			time.Sleep(100 * time.Millisecond)
		}
		require.LessOrEqual(t, accepted, 8)
		require.Zero(t, standby.Count(time.Second))
		require.NotEmpty(t, mentions(w.status().Problems, workers))

		active.Close()
		require.Equal(t, accepted, standby.Count(3*time.Second))
		require.Equal(t, 3, publishSome(t, w.connect(0, "", "publisher"), "flood", "b", 3))
	})
}

func TestStatusWarnsOfAProtectedConsumerThatKeepsNothing(t *testing.T) {
	inBubble(t, protecting("client:backend", "group:workers"), func(t *testing.T, w *world) {
		w.connect(0, "", "backend", persistent).Subscribe(0, "flood")
		w.connect(0, "", "worker").Subscribe(1, workers)
		warnings := w.status().Warnings
		require.Len(t, mentions(warnings, `"flood" with QoS 0`), 1)
		require.Len(t, mentions(warnings, `"worker", but its messages end`), 1)
	})
}

func TestGroupOfATenantNeedsItsOwnName(t *testing.T) {
	inBubble(t, protecting("group:workers"), func(t *testing.T, w *world) {
		w.leave(0, "acme", "worker", workers)
		require.Equal(t, 10, publishSome(t, w.connect(0, "acme", "publisher"), "flood", "a", 10))
	})
}
