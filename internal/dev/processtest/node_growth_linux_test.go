//go:build integration

package processtest

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

var (
	growthRuns = flag.Int("growth", 0, "run TestGrowthWithShards so many times")
	growthRate = flag.Int("growth-rate", 4000, "its messages per second")
	growthTime = flag.Duration("growth-time", 10*time.Second, "how long it publishes in each run")
)

const (
	growthSessions   = 1200 // every second one has its client connected
	growthPublishers = 12
	growthPayload    = 1000
)

// cost is what a run has cost: microseconds of CPU for a message, and megabytes.
type cost struct{ all, shard, node, memory float64 }

// TestGrowthWithShards measures what a fixed load of persistent QoS 1 messages costs with more
// shards and more nodes; see docs/capacity.md.
func TestGrowthWithShards(t *testing.T) {
	if *growthRuns == 0 {
		t.Skip("make shards runs it")
	}
	type shape struct{ shards, nodes int }
	shapes := []shape{{1, 3}, {3, 3}, {6, 3}, {6, 6}}
	runs := make(map[shape][]cost)
	for range *growthRuns {
		for _, s := range shapes {
			require.True(t, t.Run(fmt.Sprintf("%d shards, %d nodes", s.shards, s.nodes), func(t *testing.T) {
				runs[s] = append(runs[s], measureGrowth(t, s.shards, s.nodes))
			}))
		}
	}
	medians := make(map[shape]cost)
	t.Log("| shards | nodes | µs, all | µs, busiest shard | µs, busiest node | MB, largest shard |")
	for _, s := range shapes {
		row := fmt.Sprintf("| %d | %d |", s.shards, s.nodes)
		median := func(of func(cost) float64) float64 {
			var values []float64
			for _, c := range runs[s] {
				values = append(values, of(c))
			}
			slices.Sort(values)
			row += fmt.Sprintf(" %.1f (%.1f to %.1f) |", values[len(values)/2], values[0], values[len(values)-1])
			return values[len(values)/2]
		}
		medians[s] = cost{
			median(func(c cost) float64 { return c.all }), median(func(c cost) float64 { return c.shard }),
			median(func(c cost) float64 { return c.node }), median(func(c cost) float64 { return c.memory }),
		}
		t.Log(row)
	}
	one, three, six, sixNodes := medians[shapes[0]], medians[shapes[1]], medians[shapes[2]], medians[shapes[3]]
	limit := func(what string, ratio, most float64) {
		t.Logf("%s: %.2f, at most %.2f", what, ratio, most)
		assert.LessOrEqual(t, ratio, most, what)
	}
	limit("CPU of the busiest shard, 6 ÷ 3 shards", six.shard/three.shard, 0.6)
	limit("memory of the largest shard, 6 ÷ 3 shards", six.memory/three.memory, 0.6)
	limit("CPU of the busiest node, 6 ÷ 3 nodes", sixNodes.node/six.node, 0.65)
	limit("CPU for a message, 6 ÷ 1 shards", six.all/one.all, 1.5)
}

func measureGrowth(t *testing.T, shardCount, nodeCount int) (c cost) {
	t.Helper()
	shards := (&testservers.Shards{
		Primaries: shardCount,
		Args: []string{
			"--cluster-node-timeout", "15000", "--appendfsync", "everysec", "--auto-aof-rewrite-percentage", "0",
		},
	}).Start(t)
	members := newMembers(t, nodeCount, "-storage", shards.URL(), "-data-dir", t.TempDir())
	startAll(t, members)
	var pids, ports []int
	var empty []float64
	for _, s := range shards.Servers {
		pids = append(pids, s.PID())
		empty = append(empty, usedMemory(t, s))
	}
	for _, m := range members {
		pids = append(pids, m.PID())
		ports = append(ports, m.tcp)
	}
	messages := int(growthTime.Seconds()) * *growthRate
	publish := startGrowthClients(t, ports)
	publish(growthSessions) // warms up
	before := cpuOf(t, pids)
	publish(messages)
	used := cpuOf(t, pids)
	for i := range used {
		used[i] = (used[i] - before[i]) / float64(messages)
		c.all += used[i]
	}
	c.shard, c.node = slices.Max(used[:shardCount]), slices.Max(used[shardCount:])
	for i, s := range shards.Servers {
		c.memory = max(c.memory, usedMemory(t, s)-empty[i])
	}
	return c
}

// usedMemory returns the megabytes that a Redis server has allocated.
func usedMemory(t *testing.T, s *testservers.Server) float64 {
	t.Helper()
	found := regexp.MustCompile(`used_memory:(\d+)`).FindStringSubmatch(s.RedisInfo("memory"))
	require.NotNil(t, found)
	bytes, err := strconv.ParseFloat(found[1], 64)
	require.NoError(t, err)
	return bytes / 1e6
}

// startGrowthClients connects the clients. publish sends messages to the sessions in turn, and
// returns when they are acknowledged, and the connected clients have theirs.
func startGrowthClients(t *testing.T, ports []int) (publish func(messages int)) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(func() { cancel(); running.Wait() })
	var missing, refused atomic.Int64
	connect := func(ctx context.Context, id string, node int, subs ...packets.Subscription) *client.Client {
		c := client.New(client.Config{Version: packets.V5, Receive: func(_ context.Context, _ *packets.Publish, accepted func(error)) {
			missing.Add(-1)
			accepted(nil)
		}})
		connected := make(chan struct{})
		running.Go(func() {
			programtest.Stay(ctx, c, id, ports, node, subs, sync.OnceFunc(func() { close(connected) }))
		})
		<-connected
		return c
	}
	away, leave := context.WithCancel(ctx)
	var connecting sync.WaitGroup
	for i := range growthSessions {
		id := fmt.Sprint("device", i)
		connecting.Go(func() {
			connect([]context.Context{ctx, away}[i%2], id, i/2, packets.Subscription{TopicFilter: id, QoS: 1})
		})
		if i%100 == 99 {
			connecting.Wait()
		}
	}
	connecting.Wait()
	leave()
	var publishers []*client.Client
	for i := range growthPublishers {
		publishers = append(publishers, connect(ctx, fmt.Sprint("publisher", i), i))
	}
	payload := make([]byte, growthPayload)
	return func(messages int) {
		missing.Add(int64(messages + (messages+1)/2))
		for began, i := time.Now(), 0; i < messages; i++ {
			time.Sleep(time.Until(began.Add(time.Duration(i) * time.Second / time.Duration(*growthRate))))
			m := &session.Message{TopicName: fmt.Sprint("device", i%growthSessions), Payload: payload, QoS: 1}
			// In each round, a session gets its message from another publisher.
			publishers[(i+i/growthSessions)%len(publishers)].Publish(m, 1, false,
				func(why session.Why, _ packets.ReasonCode) {
					missing.Add(-1)
					if why != session.Acknowledged {
						refused.Add(1)
					}
				})
		}
		require.Eventually(t, func() bool { return missing.Load() == 0 }, timelimit.Of(time.Minute), 10*time.Millisecond)
		require.Zero(t, refused.Load())
	}
}

// cpuOf returns the microseconds for which the threads of some processes have run.
func cpuOf(t *testing.T, pids []int) []float64 {
	t.Helper()
	used := make([]float64, len(pids))
	for i, pid := range pids {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		require.NoError(t, err)
		for _, thread := range threads {
			text, err := os.ReadFile(thread)
			require.NoError(t, err)
			nanoseconds, err := strconv.ParseFloat(strings.Fields(string(text))[0], 64)
			require.NoError(t, err)
			used[i] += nanoseconds / 1000
		}
	}
	return used
}
