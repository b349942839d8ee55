//go:build integration

package durability_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// visit connects a client that is never seen again, and lets it leave.
func visit(t *testing.T, b *shoal.Broker, id string) {
	conn, err := b.Dial(t.Context())
	if err != nil {
		t.Error(err)
		return
	}
	defer conn.Close()
	hello, _ := packets.Append(nil, &packets.Connect{ProtocolVersion: packets.V5, ClientID: id}, packets.V5)
	_, _ = conn.Write(hello)
	_, err = packets.Read(conn, packets.V5, 1024)
	assert.NoError(t, err)
}

// What a node remembers of clients that have gone is limited: the last 4 MiB of their histories,
// and the last 32,768 to 65,536 ends of sessions. So its heap stops growing after about that many.
// The log is in memory here. On disk it has an index of 8 bytes for each entry, which grows until a
// segment of 16 MiB is deleted.
func TestHeapLevelsOffUnderChurn(t *testing.T) {
	longtest.Only(t, "it connects 164,000 clients")
	if alone.Rerun(t) {
		return
	}
	const round, parallel = 1 << 15, 128
	bubble.Of(t, 1, func(t *testing.T, c *clustertest.Cluster) {
		b := c.Node(0).Broker()
		var heap []int64
		for r := range 5 {
			for first := 0; first < round; first += parallel {
				var wg sync.WaitGroup
				for i := range parallel {
					wg.Go(func() { visit(t, b, fmt.Sprintf("client-%d-%05d", r, first+i)) })
				}
				wg.Wait()
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(time.Minute)
			heap = append(heap, alone.Heap(t)>>10)
		}
		t.Logf("the heap after each %d clients, in KiB: %v", round, heap)
		// 16 bytes for each further client would be 1.5 MiB.
		require.Less(t, heap[4], heap[1]+1024)
	}, clustertest.WithConfig(func(_ int, c *cluster.Config) { c.SnapshotEntries = 256 }))
}
