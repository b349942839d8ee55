package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/discovery/discoverytest"
)

func write(t *testing.T, path string, addrs ...string) {
	t.Helper()
	text := "# all nodes\n" + strings.Join(addrs, " # a node\n") + "\n"
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

func TestContract(t *testing.T) {
	discoverytest.Run(t, func(t *testing.T, nodes []shoal.Node) []shoal.Discovery {
		path := filepath.Join(t.TempDir(), "nodes.txt")
		var addrs []string
		for _, n := range nodes {
			addrs = append(addrs, n.Attributes[cluster.AttributePeer])
		}
		write(t, path, addrs...)
		return slices.Repeat([]shoal.Discovery{file(path)}, len(nodes))
	})
}

// Nodes that find each other through the file are one cluster, and a node that is added to the file
// joins them.
func TestFileIsFollowed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "nodes.txt")
	addrs := []string{"10.0.0.1:17946", "10.0.0.2:17946", "10.0.0.3:17946"}
	write(t, path, addrs...)
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
			cfg.Join = nil
			cfg.Discovery = file(path)
			cfg.RaftOverGRPC = true
		}))
		fourth := c.AddStopped()
		c.StartAgain(fourth)
		time.Sleep(time.Minute)
		require.False(t, c.Node(fourth).Status().Serving, "nobody else knows of it")
		write(t, path, append(addrs, c.Node(fourth).Cluster().Addr())...)
		c.AwaitServing(fourth)
		sub, err := c.Node(fourth).Broker().Subscribe(t.Context(), []string{"a"},
			shoal.SubscribeOptions{QoS: 1})
		require.NoError(t, err)
		for i := range 3 {
			m := shoal.Message{TopicName: "a", Payload: fmt.Append(nil, i), QoS: 1}
			require.NoError(t, c.Node(i).Broker().Publish(t.Context(), m))
			got, err := sub.Next(t.Context())
			require.NoError(t, err)
			require.Equal(t, m.Payload, got.Payload)
		}
	})
}
