package clustertest_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// TestFullGroupDelaysNobodyElse checks guarantee 11: all consumers of a shared group are away, and
// their queues are full, on one node or on two. More messages for the group are dropped with a
// reason, and acknowledged. They delay neither messages for other topics nor sessions that move.
func TestFullGroupDelaysNobodyElse(t *testing.T) {
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	const queued, publishers, count = 10, 20, 500
	for members := 1; members <= 2; members++ {
		t.Run(fmt.Sprint(members), func(t *testing.T) {
			drops := make(chan shoal.DroppedEvent, publishers*count)
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				bubble.DelayAll(c, time.Millisecond)
				for i, node := range []int{r.Other, r.Leader}[:members] {
					m := mqtt.Connect(t, c, node, fmt.Sprint("consumer", i), mqtt.Expiry(3600))
					m.Subscribe(1, "$share/g/jobs")
					m.Drop()
				}
				sub := mqtt.Connect(t, c, r.Other, "sub", mqtt.Clean)
				sub.Subscribe(1, "other")
				mqtt.Connect(t, c, r.Leader, "mover", mqtt.Expiry(600)).Drop()
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
				time.Sleep(time.Second) // that the consumers are away is told in the background
				var wg sync.WaitGroup
				for i := range publishers {
					jobs := mqtt.Connect(t, c, r.Publisher, fmt.Sprint("jobs", i), mqtt.Clean)
					wg.Go(func() { publishMany(jobs, "jobs", count) })
				}
				time.Sleep(100 * time.Millisecond)

				began := time.Now()
				require.Equal(t, packets.Success, pub.Post("other", "m", 1, false))
				sub.Receive()
				mqtt.Connect(t, c, r.Other, "mover", mqtt.Expiry(600))
				require.Less(t, time.Since(began), 100*time.Millisecond)
				wg.Wait()
				for range publishers*count - members*queued {
					require.Equal(t, shoal.DropQueueFull, (<-drops).Reason)
				}
			}, clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{
					shoal.WithAnonymous(), shoal.WithHook(dropHook(drops)),
					shoal.WithLimits(shoal.Limits{QueuedMessages: queued}),
				}
			}))
		})
	}
}

// publishMany publishes messages with QoS 1, and does not wait for an answer before it sends the
// next one. All must be acknowledged with success.
func publishMany(pub *mqtt.Client, topic string, count int) {
	const inFlight = 50
	for i := range count + inFlight {
		if i >= inFlight {
			require.Equal(pub.T, packets.Success, mqtt.Expect[*packets.PubAck](pub).ReasonCode)
		}
		if i < count {
			pub.Send(&packets.Publish{TopicName: topic, QoS: 1, PacketID: uint16(i%inFlight + 1)})
		}
	}
}

// TestMemberThatIsAwayTakesWhatTheOthersHaveNoRoomFor checks guarantee 7: the queue of the only
// connected member of a group is full. The member that is away then gets the messages, without any
// attempt to hand them on to the full one.
func TestMemberThatIsAwayTakesWhatTheOthersHaveNoRoomFor(t *testing.T) {
	const queued = 50
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		full := mqtt.Connect(t, c, r.Publisher, "full", mqtt.Expiry(600))
		full.Subscribe(1, "$share/g/t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		publishMany(pub, "t", queued)
		away := mqtt.Connect(t, c, r.Publisher, "away", mqtt.Expiry(600))
		away.Subscribe(1, "$share/g/t")
		away.Drop()
		time.Sleep(100 * time.Millisecond)
		publishMany(pub, "t", queued)
		away = mqtt.Connect(t, c, r.Publisher, "away", mqtt.Expiry(600))
		for range queued {
			away.Next()
		}
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{
			QueuedMessages: queued, WhenFull: shoal.QueueDropNewest,
		})}
	}))
}

// Guarantees 7 and 11: the session of a member ends with an unacknowledged message, and the other
// members, on two nodes, are away and have full queues. The message waits for room, but its client
// must be able to return. The message is then dropped with a reason.
func TestFullGroupDoesNotLockAMemberOut(t *testing.T) {
	drops := make(chan shoal.DroppedEvent, 10)
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		pub := mqtt.Connect(t, c, r.Leader, "pub", mqtt.Clean)
		for i, node := range []int{r.Other, r.Leader} {
			m := mqtt.Connect(t, c, node, fmt.Sprint("away", i), mqtt.Expiry(3600))
			m.Subscribe(1, "$share/g/jobs", "filler")
			m.Drop()
		}
		time.Sleep(time.Second) // that they are away is told in the background
		require.Equal(t, packets.Success, pub.Post("filler", "m", 1, false))
		worker := mqtt.Connect(t, c, r.Publisher, "worker", mqtt.Clean)
		worker.Subscribe(1, "$share/g/jobs")
		time.Sleep(time.Second)
		require.Equal(t, packets.Success, pub.Post("jobs", "left", 1, false))
		worker.Next()
		worker.Drop()
		time.Sleep(21 * time.Second)
		require.Empty(t, drops)

		began := time.Now()
		mqtt.Connect(t, c, r.Other, "worker", mqtt.Clean)
		require.Less(t, time.Since(began), 6*time.Second)
		drop := <-drops
		require.Equal(t, "jobs", drop.TopicName)
		require.Equal(t, shoal.DropQueueFull, drop.Reason)
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithHook(dropHook(drops)),
			shoal.WithLimits(shoal.Limits{QueuedMessages: 1}),
		}
	}))
}
