package clustertest_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// checkReadings lets 100 idle devices send a reading each, one every millisecond of virtual time.
// Then some send more often, and at last one keeps sending.
func checkReadings(t *testing.T, dial func(number int) *mqtttest.Client, commits func() uint64) {
	t.Helper()
	clients := make([]*mqtttest.Client, 101)
	for i := range clients {
		clients[i] = dial(i)
		mqtt.SendConnect(clients[i], fmt.Sprint("c", i), mqtt.Expiry(3600))
		mqtttest.Expect[*packets.ConnAck](clients[i])
	}
	worker, devices := clients[0], clients[1:]
	worker.Subscribe(1, "$share/workers/t")
	time.Sleep(time.Second)

	before := commits()
	var sending sync.WaitGroup
	for _, d := range devices {
		sent := time.Now()
		sending.Go(func() {
			assert.Equal(t, packets.Success, d.Publish(1, "t", "x"))
			assert.LessOrEqual(t, time.Since(sent), 15*time.Millisecond)
		})
		worker.Receive()
		require.Zero(t, time.Since(sent), "the delivery has waited")
		time.Sleep(time.Millisecond)
	}
	sending.Wait()
	time.Sleep(time.Second)
	require.InDelta(t, 8, commits()-before, 2)

	// 50 of them send a reading every 50 ms, so each may wait for 6 ms.
	send := func(d *mqtttest.Client) {
		for reading := range 20 {
			sent := time.Now()
			assert.Equal(t, packets.Success, d.Publish(1, "t", "x"))
			if reading > 0 {
				assert.LessOrEqual(t, time.Since(sent), 6*time.Millisecond)
			}
			time.Sleep(50*time.Millisecond - time.Since(sent))
		}
	}
	before = commits()
	for _, d := range devices[:50] {
		sending.Go(func() { send(d) })
		time.Sleep(time.Millisecond)
	}
	sending.Wait()
	time.Sleep(time.Second)
	require.Less(t, commits()-before, uint64(250), "for 1,000 readings")

	began := time.Now()
	for range 20 {
		devices[0].Publish(1, "t", "x")
	}
	require.Zero(t, time.Since(began), "a publisher that waits for each answer was delayed")
}

func TestReadingsShareTheEntriesOfTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		checkReadings(t, func(i int) *mqtttest.Client { return mqtt.Dial(t, c, i%3) },
			func() uint64 { return c.Node(0).Status().AppliedIndex })
	})
}

type commitCounter struct {
	shoal.Storage
	commits atomic.Uint64
}

func (s *commitCounter) Commit(ctx context.Context, ops []shoal.Op) error {
	s.commits.Add(1)
	return s.Storage.Commit(ctx, ops)
}

func TestReadingsShareTheCommitsOfASingleBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &commitCounter{Storage: memory.New()}
		b, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(store))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
		checkReadings(t, func(int) *mqtttest.Client {
			conn, err := b.Dial(t.Context())
			require.NoError(t, err)
			return mqtt.Over(t, conn)
		}, store.commits.Load)
	})
}
