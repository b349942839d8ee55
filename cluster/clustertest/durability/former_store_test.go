//go:build integration

package durability_test

import (
	"bytes"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// lineCounter counts the log lines that contain a text.
type lineCounter struct {
	text  string
	count atomic.Int64
}

func (c *lineCounter) Write(line []byte) (int, error) {
	c.count.Add(int64(bytes.Count(line, []byte(c.text))))
	return len(line), nil
}

// Programs for the first release give each node a store of its own. They start with a warning, and
// their sessions outlast a stop of all nodes.
func TestNodesWithStoresOfTheirOwn(t *testing.T) {
	warnings := &lineCounter{text: "no longer needs a store of its own"}
	//nolint:staticcheck // the deprecated option must keep working
	stores := clustertest.WithStorage(func(_ int, dir string) shoal.Storage {
		return disk.Open(filepath.Join(dir, "mqtt.db"))
	})
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		require.EqualValues(t, c.Nodes(), warnings.count.Load())
		sub := mqtt.Connect(t, c, 0, "sub", mqtt.Expiry(3600))
		sub.Subscribe(1, "t")
		sub.Disconnect()
		pub := mqtt.Connect(t, c, 1, "pub", mqtt.Clean)
		require.Equal(t, packets.Success, pub.Publish(1, "t", "m"))
		for i := range c.Nodes() {
			c.Stop(i)
		}
		for i := range c.Nodes() {
			c.StartAgain(i)
		}
		c.AwaitServing(2)
		require.Equal(t, "m", string(mqtt.Connect(t, c, 2, "sub", mqtt.Expiry(3600)).Receive().Payload))
	}, stores, clustertest.WithLogger(slog.New(slog.NewTextHandler(warnings, nil))))
}
