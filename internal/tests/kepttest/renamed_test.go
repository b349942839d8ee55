package kepttest

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// runNode runs a program's node, which would create a cluster alone. It returns why the node does
// not serve, or "". NAME in dir stands for the node's name.
func runNode(t *testing.T, name, dir string, opts ...shoal.Option) (reason string) {
	t.Helper()
	host := memnet.New(1).Host(name)
	node := cluster.New(cluster.Config{
		Name: name, Dir: strings.ReplaceAll(dir, "NAME", name), ExpectNodes: 1,
		Network: host, BindIP: host.IP(),
	})
	b, err := shoal.New(append(opts, shoal.WithAnonymous(), shoal.WithCluster(node))...)
	require.NoError(t, err)
	if err := b.Start(t.Context()); err != nil {
		return err.Error()
	}
	defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := b.Ready(ctx); err != nil {
		return err.Error()
	}
	return ""
}

func TestRenamedNodeOfAProgramCreatesNoCluster(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for _, path := range []string{"data", "data/NAME", "data/NAME/raft", "raft-NAME"} {
		t.Run(strings.ToLower(path), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dir := filepath.Join(t.TempDir(), path)
				require.Empty(t, runNode(t, "old", dir))
				for range 2 { // a refused start leaves nothing that lets the next one pass
					require.Contains(t, runNode(t, "new", dir), "the data of node old")
				}
				require.Empty(t, runNode(t, "old", dir))
			})
		})
	}
}

func TestUnrelatedLogHindersNoNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		require.Empty(t, runNode(t, "a", filepath.Join(dir, "staging")))
		require.Empty(t, runNode(t, "t", filepath.Join(dir, "test")))
	})
}

func TestRenamedNodeOfAProgramGoesOnWithASharedStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "NAME")
		store := clustertest.NewSharedStorage()
		for _, name := range []string{"old", "new"} {
			require.Empty(t, runNode(t, name, dir, shoal.WithStorage(store.Storage(name))))
		}
	})
}

// Raft creates a file among its snapshots for a moment, to try its permissions. Nodes that start
// together in one directory must not take that file for the data of a cluster.
func TestStartingNeighbourHindersNoNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		require.NoError(t, os.MkdirAll(filepath.Join(dir, "other", "snapshots"), 0o700))
		for file, content := range map[string]string{"node": "00000000 other\n", "snapshots/permTest": ""} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, "other", file), []byte(content), 0o600))
		}
		require.Empty(t, runNode(t, "own", filepath.Join(dir, "NAME")))
	})
}
