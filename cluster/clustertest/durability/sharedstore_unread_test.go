//go:build integration

package durability_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// everyTenth selects enough devices for all successors, and for more than their first round.
const everyTenth = 10

// leaveDevices leaves the sessions of offline devices on a node. Each has the message "before".
func leaveDevices(t *testing.T, c *clustertest.Cluster, node int) {
	t.Helper()
	forEachDevice(everyTenth, func(name string) {
		device := mqtt.Connect(t, c, node, name, mqtt.Expiry(3600))
		device.Subscribe(2, "all")
		device.Disconnect()
	})
	backend := mqtt.Connect(t, c, node, "backend", mqtt.Clean)
	require.Equal(t, packets.Success, backend.Publish(1, "all", "before"))
	backend.Disconnect()
}

// While the sessions of a failed node are not read, only the messages for them wait.
func TestUnreadSessionsHoldUpNobodyElse(t *testing.T) {
	store := clustertest.NewSharedStorage()
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		leaveDevices(t, c, r.Other)
		backend := mqtt.Connect(t, c, r.Publisher, "backend", mqtt.Clean)
		store.Hold(c.Node(r.Leader).Name) // it cannot raise the fences
		c.Stop(r.Other)
		answer := make(chan packets.ReasonCode, 1)
		go func() { answer <- backend.Publish(2, "all", "during") }()
		time.Sleep(time.Second)

		began := time.Now()
		sub := mqtt.Connect(t, c, r.Leader, "sub", mqtt.Clean)
		sub.Subscribe(1, "t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(1, "t", "x"))
		require.Equal(t, "x", string(sub.Receive().Payload))
		require.Less(t, time.Since(began), time.Second)
		require.Empty(t, answer, "the message is not stored")

		store.Resume()
		require.Equal(t, packets.Success, <-answer)
		expectCommands(t, c, r.Publisher, everyTenth, "before", "during")
	}, clustertest.WithSharedStorage(store))
}

// Guarantee 2: no message is acknowledged for a session that cannot be read. A session with a will
// keeps the failover itself from ending.
func TestUnreadSessionsRefuseWhileTheStoreHangs(t *testing.T) {
	for name, wills := range map[string]int{"after the failover": 0, "in the failover": 8} {
		t.Run(name, func(t *testing.T) {
			store := clustertest.NewSharedStorage()
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				leaveDevices(t, c, r.Other)
				for _, id := range mqtt.Numbered(wills) {
					mqtt.Connect(t, c, r.Other, id, mqtt.Expiry(600), mqtt.Will("gone", id, 0, 0))
				}
				backend := mqtt.Connect(t, c, r.Publisher, "backend", mqtt.Clean)
				store.Hang()
				c.Kill(r.Other)
				time.Sleep(20 * time.Second)
				require.Equal(t, packets.ImplementationSpecificError,
					backend.Publish(1, "all", "refused"))
				for _, node := range []int{r.Leader, r.Publisher} {
					device := mqtt.Dial(t, c, node)
					mqtt.SendConnect(device, deviceName(690), mqtt.Expiry(3600))
					require.Equal(t, packets.ServerUnavailable,
						device.Next().(*packets.ConnAck).ReasonCode)
				}

				store.Resume()
				time.Sleep(3 * time.Second)
				require.Equal(t, packets.Success, backend.Publish(1, "all", "after"))
				expectCommands(t, c, r.Leader, everyTenth, "before", "after")
			}, clustertest.WithSharedStorage(store), refusalCodes())
		})
	}
}

// Guarantee 5: a successor fails with a message that it has collected for unread sessions.
func TestSuccessorFailsWithUnreadSessions(t *testing.T) {
	store := clustertest.NewSharedStorage()
	bubble.Of(t, 5, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		second := 4
		for second == r.Leader || second == r.Publisher || second == r.Other {
			second--
		}
		leaveDevices(t, c, r.Other)
		backend := mqtt.Connect(t, c, r.Publisher, "backend", mqtt.Expiry(600))
		store.Hold(c.Node(second).Name)
		c.Stop(r.Other)
		time.AfterFunc(time.Second, func() { c.Kill(second) })
		require.Equal(t, packets.Success, backend.Publish(2, "all", "during"))
		store.Resume() // its fences arrive late
		require.Equal(t, packets.Success, backend.Publish(2, "all", "after"))
		expectCommands(t, c, r.Leader, everyTenth, "before", "during", "after")
	}, clustertest.WithSharedStorage(store))
}

// slowScans takes one to two seconds to read the session of a device.
type slowScans struct {
	shoal.FencedStorage
	count *atomic.Int64
}

func (s slowScans) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	if strings.Contains(space, "device") {
		time.Sleep(time.Second + time.Duration(s.count.Add(37)%100)*10*time.Millisecond)
	}
	return s.FencedStorage.Scan(ctx, space, from, fn)
}

// On a busy machine each read is slow. The store still answers, so a message waits for all reads.
func TestUnreadSessionsWaitForABusyStore(t *testing.T) {
	store := clustertest.NewSharedStorage()
	count := new(atomic.Int64)
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		forEachDevice(2, func(name string) {
			device := mqtt.Connect(t, c, r.Other, name, mqtt.Expiry(3600))
			device.Subscribe(1, "all")
			device.Disconnect()
		})
		backend := mqtt.Connect(t, c, r.Publisher, "backend", mqtt.Clean)
		c.Stop(r.Other)
		began := time.Now()
		require.Equal(t, packets.Success, backend.Publish(1, "all", "during"))
		require.Greater(t, time.Since(began), kv.FailureTimeout)
	}, clustertest.WithBroker(func(node int) []shoal.Option {
		slow := slowScans{store.Storage(fmt.Sprint(node)), count}
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithStorage(slow)}
	}))
}
