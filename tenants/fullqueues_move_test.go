package tenants_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// A queue with more than half of its tenant's limit must not count on two nodes when its session
// comes to another one.
func TestQueueCountsOnceWhenItChangesItsNode(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	const large, small = 10, 100
	for name, change := range map[string]func(w *world){
		"move": func(w *world) {
			w.connect(2, "acme", "device", persistent).Close()
		},
		"failover": func(w *world) {
			w.cluster.Kill(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, setup{}, func(t *testing.T, w *world) {
				w.limit("acme", tenants.Limits{QueuedBytes: 128 << 10})
				device := w.connect(1, "acme", "device", persistent)
				device.Subscribe(1, "t")
				device.Disconnect()
				pub := w.connect(0, "acme", "publisher")
				for range large {
					require.Equal(t, packets.Success, pub.Publish(1, "t", strings.Repeat("x", 8<<10)))
				}
				time.Sleep(time.Second)
				var wg sync.WaitGroup
				wg.Go(func() {
					for i := range small {
						require.Equal(t, packets.Success, pub.Publish(1, "t", fmt.Sprint(i)))
						time.Sleep(10 * time.Millisecond)
					}
				})
				time.Sleep(100 * time.Millisecond)
				change(w)
				wg.Wait()
				time.Sleep(time.Second)
				require.Equal(t, large+small, w.connect(2, "acme", "device", persistent).Count(time.Second))
			})
		})
	}
}
