//go:build integration

package durability_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Messages for all come in turn with messages for single devices, while the owner of the sessions
// is killed. Then all nodes restart from snapshots.
func TestBroadcastsSurviveAFailoverAndARestart(t *testing.T) {
	for _, qos := range longtest.Some(t, 1, []packets.QoS{2, 1}) {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				const step = 100
				r := bubble.RolesOf(t, c)
				leaveFleet(t, c, r.Other)
				time.Sleep(3 * time.Second) // all sessions fall asleep
				pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Expiry(600))
				var killing sync.WaitGroup
				all := mqtt.Numbered(16)
				for i, payload := range all {
					if i == 9 {
						killing.Go(func() {
							time.Sleep(100 * time.Millisecond)
							c.Kill(r.Other)
						})
					}
					if i%5 != 2 {
						require.Equal(t, packets.Success, pub.Publish(qos, "all", payload))
						continue
					}
					for device := 0; device < fleetSize; device += step {
						require.Equal(t, packets.Success, pub.Publish(qos, deviceName(device)+"/x", payload))
					}
				}
				killing.Wait()
				c.Kill(r.Leader)
				c.Kill(r.Publisher)
				for i := range c.Nodes() {
					c.StartAgain(i)
				}
				c.AwaitServing(r.Other)
				expectCommands(t, c, r.Other, step, all...)
			}, clustertest.WithDisk(),
				clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.SnapshotEntries = 40 }))
		})
	}
}

func TestBroadcastsStayOffTheDiskAndWithinTheLimitOfAQueue(t *testing.T) {
	const limit = 20
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		leaveFleet(t, c, 0)
		time.Sleep(3 * time.Second) // all sessions fall asleep
		b := c.Node(0).Broker()
		payload := strings.Repeat("x", 20_000)
		var publishing sync.WaitGroup
		for range limit + 2 {
			publishing.Go(func() {
				require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "all", QoS: 1, Payload: []byte(payload)}))
			})
		}
		publishing.Wait()
		time.Sleep(5 * time.Second)
		require.Equal(t, limit+2, b.Metrics().QueuedMessages, "each counts once")
		require.Zero(t, b.Metrics().BacklogBytes)
		forEachDevice(200, func(name string) {
			device := mqtt.Connect(t, c, 1, name, mqtt.Expiry(3600))
			require.False(t, device.Ack.SessionPresent, "%s has lost two", name)
			require.Equal(t, limit, device.Count(time.Second), name)
		})
	}, clustertest.WithDisk(), clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{QueuedMessages: limit})}
	}))
}

// slowCommits is a Storage whose commits take a second once slow is set. Like Redis, it could be
// shared, so the broker gives each broadcast to its sessions in portions.
type slowCommits struct {
	shoal.FencedStorage
	slow atomic.Bool
}

func (s *slowCommits) Commit(ctx context.Context, ops []shoal.Op) error {
	if s.slow.Load() {
		time.Sleep(time.Second)
	}
	return s.FencedStorage.Commit(ctx, ops)
}

func TestSmallBroadcastPassesALargeOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const few, many = 64, 9000
		store := &slowCommits{FencedStorage: clustertest.NewSharedStorage().Storage("single")}
		b := startAlone(t, shoal.WithStorage(store))
		for i := range few + many {
			conn, err := b.Dial(t.Context())
			require.NoError(t, err)
			device := mqtt.Over(t, conn)
			mqtt.SendConnect(device, deviceName(i), mqtt.Expiry(3600))
			mqtttest.Expect[*packets.ConnAck](device)
			device.Subscribe(1, map[bool]string{true: "few", false: "many"}[i < few])
			device.Disconnect()
		}
		time.Sleep(10 * time.Second)
		store.slow.Store(true)
		took := func(topic string) time.Duration {
			began := time.Now()
			if err := b.Publish(t.Context(), shoal.Message{TopicName: topic, QoS: 1}); err != nil {
				t.Error(err)
			}
			return time.Since(began)
		}
		var wg sync.WaitGroup
		wg.Go(func() { assert.GreaterOrEqual(t, took("many"), 5*time.Second) })
		time.Sleep(100 * time.Millisecond)
		assert.Less(t, took("few"), 3*time.Second)
		wg.Wait()
	})
}

// Each device takes the broadcasts into its queue at another time.
func TestBodyOfABroadcastIsOnTheDiskOnce(t *testing.T) {
	const devices, woken, messages, size = 64, 16, 400, 20_000
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		for i := range devices {
			device := mqtt.Connect(t, c, 0, fmt.Sprint("device", i), mqtt.Expiry(3600))
			device.Subscribe(1, "all", fmt.Sprint("own/", i))
			device.Disconnect()
		}
		time.Sleep(3 * time.Second)
		for range messages {
			payload := make([]byte, size)
			_, _ = rand.Read(payload) // cannot fail
			require.NoError(t, c.Node(0).Broker().Publish(t.Context(),
				shoal.Message{TopicName: "all", QoS: 1, Payload: payload}))
		}
		for i := range woken {
			m := shoal.Message{TopicName: fmt.Sprint("own/", i), QoS: 1}
			require.NoError(t, c.Node(0).Broker().Send(t.Context(), fmt.Sprint("device", i), m))
			time.Sleep(10 * time.Second)
		}
		// The broadcasts count once, on the devices' node. Each device's own message is behind them.
		require.Greater(t, c.Node(0).Broker().Metrics().BacklogBytes, int64(messages*size))
		require.Greater(t, c.Node(1).Broker().Metrics().BacklogBytes, int64((woken-2)*128))
		c.Stop(1)
		used := int64(0)
		require.NoError(t, filepath.Walk(c.Dir(1),
			func(path string, info fs.FileInfo, err error) error {
				if err == nil && strings.Contains(path, "backlog") && filepath.Base(path) != "RESERVE" {
					used += info.Size()
				}
				return err
			}))
		require.Greater(t, used, int64(messages*size))
		require.Less(t, used, int64(3*messages*size))
	}, clustertest.WithDisk())
}
