package cluster_test

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// documented has the nodes in the package documentation.
func documented() (doc []cluster.Config) {
	c01 := cluster.Config{
		Name: "c01", BindIP: "10.0.0.1", Secrets: []string{os.Getenv("CLUSTER_SECRET")},
		Dir: "data/c01", Bootstrap: true,
	}
	c02 := cluster.Config{
		Name: "c02", BindIP: "10.0.0.2", Secrets: []string{os.Getenv("CLUSTER_SECRET")},
		Dir: "data/c02", Join: []string{"10.0.0.1:7946"},
	}
	w := cluster.Config{
		Name: "w", BindIP: "10.0.0.3", Secrets: []string{os.Getenv("CLUSTER_SECRET")},
		Dir: "data/w", Join: []string{"10.0.0.1:7946", "10.0.0.2:7946"}, Witness: true,
	}
	return []cluster.Config{c01, c02, w}
}

// The printed code is the code in this file, and the configurations are valid.
func TestDocumentedNodesAreThese(t *testing.T) {
	t.Setenv("CLUSTER_SECRET", clusterapi.NewSecret())
	own, err := os.ReadFile("documented_test.go")
	require.NoError(t, err)
	compiled := strings.Join(strings.Fields(string(own)), "")
	compiled = strings.ReplaceAll(compiled, ",}", "}") // however it is wrapped
	literal := regexp.MustCompile(`(?s)cluster\.Config\{.*?\n\s*\}\)`)
	found := 0
	text, err := os.ReadFile("doc.go")
	require.NoError(t, err)
	for _, printed := range literal.FindAllString(strings.ReplaceAll(string(text), "//", ""), -1) {
		printed = strings.Join(strings.Fields(printed[:len(printed)-1]), "")
		printed = strings.ReplaceAll(printed, ",}", "}")
		require.Contains(t, compiled, printed)
		found++
	}
	require.Equal(t, 3, found)
	for _, cfg := range documented() {
		_, err := cluster.New(cfg).Self()
		require.NoError(t, err)
	}
}

// The nodes in the documentation form a cluster.
func TestDocumentedNodesFormACluster(t *testing.T) {
	t.Setenv("CLUSTER_SECRET", clusterapi.NewSecret())
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		doc := documented()
		var brokers []*shoal.Broker
		for _, cfg := range doc {
			cfg.Network = net.Host(cfg.Name)
			cfg.Dir = filepath.Join(dir, cfg.Dir)
			b, err := shoal.New(shoal.WithCluster(cluster.New(cfg)), shoal.WithAnonymous())
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			brokers = append(brokers, b)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, b := range brokers {
			require.NoError(t, b.Ready(ctx))
		}
		for _, b := range brokers {
			require.NoError(t, b.Shutdown(ctx))
		}
		time.Sleep(time.Minute) // the last timers of gossip and gRPC run out
	})
}

// A node that has a logger only in its broker also logs what it waits for.
func TestNodeLogsWhereItsBrokerDoes(t *testing.T) {
	var said bytes.Buffer // read when nobody writes any more
	synctest.Test(t, func(t *testing.T) {
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
			shoal.WithLogger(slog.New(slog.NewTextHandler(&said, nil))),
			shoal.WithCluster(cluster.New(cluster.Config{
				Name: "c02", Network: memnet.New(1).Host("c02"), Join: []string{"10.0.0.9:7946"},
			})))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		time.Sleep(10 * time.Second)
		require.NoError(t, b.Shutdown(t.Context()))
		time.Sleep(time.Minute) // the last timers of gossip and gRPC run out
	})
	require.Contains(t, said.String(), "this node does not serve clients")
	require.Contains(t, said.String(), "set Bootstrap")
}
