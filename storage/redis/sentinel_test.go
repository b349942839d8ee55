//go:build integration

package redis_test

import (
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/redis"
)

// rewrites counts the log lines of nodes that have found another server, and write their data again.
type rewrites struct{ atomic.Int32 }

func (r *rewrites) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "the store gets the data of this node again") {
		r.Add(1)
	}
	return len(line), nil
}

// The sentinel of the nodes may hear of a planned failover only after some seconds. By then, the old
// primary has confirmed writes that the new one lacks. The nodes write them again.
func TestPlannedFailoverOfSentinelIsNoLoss(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "three nodes and a failover in real time")
	prompt := []string{"--repl-diskless-sync-delay", "0"}
	old, next := testservers.Redis(t, prompt...), testservers.Redis(t, prompt...)
	next.Follow(old)
	const patient = "sentinel down-after-milliseconds main 60000"
	late, acting := testservers.Sentinel(t, old, patient), testservers.Sentinel(t, old, patient)
	url := "redis://" + late.Addr() + "?master_set=main"
	var seen rewrites
	c := startNodesWith(t, old, func(*redis.Store) shoal.Storage { return redis.Open(url) }, 3,
		shoal.WithLogger(slog.New(slog.NewTextHandler(&seen, nil))))
	sub := c.connect(0, "sub", true)
	sub.Subscribe(1, "t")
	sub.Disconnect()
	pub := c.dial(1)
	pub.Connect(&packets.Connect{ClientID: "pub", CleanStart: true})
	for _, node := range []string{"c01", "c02", "c03"} {
		require.Eventually(t, func() bool {
			answer, _ := old.Redis("EXISTS", "shoal:{sign/"+node+"}:entries")
			return answer == ":1"
		}, timelimit.Of(30*time.Second), 20*time.Millisecond)
	}

	late.Suspend()
	require.Eventually(t, func() bool {
		answer, _ := acting.Redis("SENTINEL", "FAILOVER", "main")
		return answer == "+OK"
	}, timelimit.Of(30*time.Second), 100*time.Millisecond)
	require.Eventually(t, next.IsPrimary, timelimit.Of(30*time.Second), 10*time.Millisecond)
	require.Equal(t, packets.Success, pub.Publish(1, "t", "0"))
	late.Resume()
	sent := 1
	for began := time.Now(); seen.Load() < 3; sent++ {
		require.Less(t, time.Since(began), timelimit.Of(time.Minute), "a node has not found the new primary")
		require.Equal(t, packets.Success, pub.Publish(1, "t", strconv.Itoa(sent)))
		time.Sleep(50 * time.Millisecond)
	}
	status, err := c.brokers[0].ClusterStatus(t.Context())
	require.NoError(t, err)
	require.NotContains(t, strings.Join(status.Warnings, "\n"), "lost data")

	c.stop()
	sub = startNodes(t, next, 1).connect(0, "sub", false)
	for i := range sent {
		sub.ExpectPublish("t", strconv.Itoa(i))
	}
}
