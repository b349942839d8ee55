package tenants_test

import (
	"bytes"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// sink is a bridge to a system that is down until a test says otherwise. All nodes share one.
type sink struct {
	filters   []string
	spread    bool
	setsAside atomic.Bool   // it makes a dead letter of each message
	up        chan struct{} // see open

	mu  sync.Mutex
	got map[string]bool // the payloads that it has delivered
}

const sinkSession = "$shoal/bridge/sink"

func newSink(filters ...string) *sink {
	return &sink{filters: filters, up: make(chan struct{}), got: make(map[string]bool)}
}

func (*sink) Name() string           { return "sink" }
func (*sink) Bind(*shoal.BridgeHost) {}

func (s *sink) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{
		Filters: s.filters, QoS: 1, Buffer: 4, Spread: s.spread, Inbox: true,
	})
	if err != nil {
		return err
	}
	for m, err := range sub.All(ctx) {
		if err != nil {
			return err
		}
		if s.setsAside.Load() {
			h.SetAside(&m, shoal.Refusal{Reason: "bad"})
			m.Acknowledge()
			continue
		}
		select {
		case <-s.up:
		case <-ctx.Done():
			return ctx.Err()
		}
		s.mu.Lock()
		s.got[string(m.Payload)] = true
		s.mu.Unlock()
		m.Acknowledge()
	}
	return nil
}

// open lets the sink deliver, and returns the number of different messages when no more come.
func (s *sink) open() int {
	close(s.up)
	for last := -1; ; {
		time.Sleep(2 * time.Second)
		s.mu.Lock()
		n := len(s.got)
		s.mu.Unlock()
		if n == last {
			return n
		}
		last = n
	}
}

// startOnDisk starts a single broker or three nodes, with queues that soon leave memory. The caller
// is in a bubble.
func startOnDisk(t *testing.T, s setup, clustered bool) *world {
	s.options = append(s.options[:len(s.options):len(s.options)], shoal.WithBacklogWindow(4))
	if !clustered {
		s.options = append(s.options, shoal.WithStorage(disk.Open(filepath.Join(t.TempDir(), "store"), disk.WithNoSync())))
		w, _ := startSingle(t, s)
		return w
	}
	longtest.Cluster(t)
	w := &world{t: t}
	w.cluster = clustertest.New(t, 3, append(s.cluster, clustertest.WithDisk(),
		clustertest.WithApplication(func(i int) (app clustertest.Application) {
			app, w.managers[i] = s.application(t)
			return app
		}))...)
	return w
}

// restoreInto copies everything to another world, by a backup.
func (w *world) restoreInto(next *world) {
	var backup bytes.Buffer
	_, err := w.broker(0).Backup(w.t.Context(), &backup, shoal.BackupOptions{})
	require.NoError(w.t, err)
	_, err = next.broker(0).Restore(w.t.Context(), &backup, shoal.BackupOptions{TempDir: w.t.TempDir()})
	require.NoError(w.t, err)
}

// eachBroker calls fn once for each broker that runs.
func (w *world) eachBroker(fn func(*shoal.Broker) error) {
	for node := range 3 {
		if b := w.broker(node); b != nil && (node == 0 || w.cluster != nil) {
			require.NoError(w.t, fn(b))
		}
	}
}

// nodeOf returns the node that has a session.
func (w *world) nodeOf(clientID string) int {
	for node := range 3 {
		if b := w.broker(node); b != nil {
			c, err := b.Client(w.t.Context(), clientID, shoal.ClientOptions{})
			require.NoError(w.t, err)
			if _, self := b.Members(); c.Node == self {
				return node
			}
		}
	}
	require.FailNow(w.t, "no node has the session", clientID)
	return 0
}

// nodeBeside returns a node that runs, and in a cluster does not have a session.
func (w *world) nodeBeside(clientID string) int {
	node := (w.nodeOf(clientID) + 1) % 3
	if w.broker(node) == nil {
		return (node + 1) % 3
	}
	return node
}

// dropped returns the drops of all nodes for a reason.
func (w *world) dropped(reason shoal.DropReason) (n uint64) {
	for _, node := range w.status().Nodes {
		n += node.Metrics.Dropped[reason]
	}
	return n
}

func (w *world) status() shoal.ClusterStatus {
	b := w.broker(0)
	if b == nil {
		b = w.broker(1)
	}
	status, err := b.ClusterStatus(w.t.Context())
	require.NoError(w.t, err)
	return status
}

// leave gives a client a persistent session with a subscription, and disconnects it.
func (w *world) leave(node int, tenant, id, filter string, changes ...change) {
	c := w.connect(node, tenant, id, append(changes, persistent)...)
	c.Subscribe(1, filter)
	c.Disconnect()
}

// publishSome publishes different messages of about a kilobyte, and returns how many were accepted.
func publishSome(t testing.TB, c *mqtttest.Client, topic, mark string, n int) (accepted int) {
	for i := range n {
		code := c.Publish(1, topic, fmt.Sprint(mark, i, strings.Repeat(".", 860)))
		if code.IsError() {
			require.Equal(t, packets.QuotaExceeded, code)
		} else {
			accepted++
		}
		time.Sleep(5 * time.Millisecond)
	}
	return accepted
}

// mentions returns the texts that have a word.
func mentions(texts []string, word string) (found []string) {
	for _, text := range texts {
		if strings.Contains(text, word) {
			found = append(found, text)
		}
	}
	return found
}
