package tenants_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// burst connects n clients at the same moment, to some nodes in turn, and returns how many were
// admitted. The others must have been refused with Quota exceeded.
func (w *world) burst(nodes []int, tenant, idPrefix string, n int, changes ...change) int {
	w.t.Helper()
	var admitted, refused atomic.Int32
	var wg sync.WaitGroup
	start := make(chan struct{})
	for i := range n {
		c := mqtttest.New(w.t, w.dial(nodes[i%len(nodes)]), packets.V5)
		c.Timeout = 30 * time.Second
		p := &packets.Connect{
			ClientID: fmt.Sprint(idPrefix, i), UserName: packets.Some("ann"), Password: []byte(tenant),
		}
		for _, change := range changes {
			change(p)
		}
		wg.Go(func() {
			<-start
			switch c.TryConnect(p).ReasonCode {
			case packets.Success:
				admitted.Add(1)
			case packets.QuotaExceeded:
				refused.Add(1)
			}
		})
	}
	close(start)
	wg.Wait()
	require.EqualValues(w.t, n, admitted.Load()+refused.Load())
	return int(admitted.Load())
}

// slowLinks gives each link between the nodes another latency, so that their requests overlap.
func (w *world) slowLinks() {
	if w.cluster == nil {
		return
	}
	for from := range 3 {
		for to := range 3 {
			delay := time.Duration(1+7*from+3*to) * time.Millisecond
			w.cluster.Network().SetDelay(w.cluster.Node(from).Name, w.cluster.Node(to).Name, delay)
		}
	}
}

var allNodes = []int{0, 1, 2}

func TestBurstFillsTheLimitExactly(t *testing.T) {
	longtest.SingleIfQuick(t)
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		w.slowLinks()
		for name, l := range map[string]tenants.Limits{"connections": {Connections: 20}, "sessions": {Sessions: 20}} {
			w.limit(name, l)
			earlier := w.connect(2, name, "earlier")
			require.Equal(t, 19, w.burst(allNodes, name, "", 90), name)
			earlier.Subscribe(1, "still/connected")
		}

		w.limit("roomy", tenants.Limits{Connections: 30})
		require.Equal(t, 30, w.burst(allNodes, "roomy", "", 30))
		w.limit("one", tenants.Limits{Connections: 1})
		require.Equal(t, 1, w.burst(allNodes, "one", "", 3))
	})
}

// After an outage, the clients of a burst have sessions.
func TestBurstOfClientsThatReturn(t *testing.T) {
	inCluster(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{Connections: 10})
		for i := range 30 {
			w.connect(i%3, "acme", fmt.Sprint(i), persistent).Disconnect()
		}
		time.Sleep(time.Second)
		w.slowLinks()
		require.Equal(t, 10, w.burst(allNodes, "acme", "", 30, persistent))
	})
}

func TestBurstWhileANodeDoesNotAnswer(t *testing.T) {
	inCluster(t, setup{}, func(t *testing.T, w *world) {
		w.limit("acme", tenants.Limits{Connections: 10})
		require.Equal(t, 4, w.burst([]int{0}, "acme", "owner", 4))
		time.Sleep(time.Second)
		w.slowLinks()
		w.cluster.Kill(0)
		require.Equal(t, 6, w.burst([]int{1, 2}, "acme", "new", 30))
		require.Equal(t, 4, w.burst([]int{1, 2}, "acme", "owner", 4))
	})
}

// A node that is slow for a moment keeps its clients, so nobody else may get their places.
func TestPlacesOnASlowNodeStayTaken(t *testing.T) {
	inCluster(t, setup{}, func(t *testing.T, w *world) {
		slow := (w.cluster.Leader() + 1) % 3
		other := w.cluster.Leader()
		w.limit("acme", tenants.Limits{Connections: 1})
		w.connect(other, "acme", "waiting", persistent).Disconnect()
		w.connect(slow, "acme", "owner", persistent)
		time.Sleep(time.Second)
		w.cluster.Pause(slow)
		resumed := time.AfterFunc(1100*time.Millisecond, func() { w.cluster.Resume(slow) })
		defer resumed.Stop()
		require.Equal(t, packets.QuotaExceeded, w.try(other, "acme", "waiting", persistent).Ack.ReasonCode)
	})
}

// The manual promises no more than this about the connections of a node that has gone.
func TestWhoGetsTheConnectionsOfANodeThatHasGone(t *testing.T) {
	prepare := func(w *world) {
		w.limit("acme", tenants.Limits{Connections: 1})
		w.connect(1, "acme", "waiting", persistent).Disconnect()
		w.connect(0, "acme", "owner", persistent)
		time.Sleep(time.Second)
	}
	t.Run("failed: the first client with a session", func(t *testing.T) {
		inCluster(t, setup{}, func(t *testing.T, w *world) {
			prepare(w)
			w.kill(0)
			w.refused(packets.QuotaExceeded, "acme", "new")
			w.connect(1, "acme", "waiting", persistent)
			w.refused(packets.QuotaExceeded, "acme", "owner", persistent)
		})
	})
	t.Run("drained: the first client", func(t *testing.T) {
		inCluster(t, setup{}, func(t *testing.T, w *world) {
			prepare(w)
			require.NoError(t, w.broker(0).Drain(t.Context(), shoal.DrainOptions{}))
			w.connect(1, "acme", "new")
			require.Equal(t, packets.QuotaExceeded, w.try(2, "acme", "owner", persistent).Ack.ReasonCode)
		})
	})
}
