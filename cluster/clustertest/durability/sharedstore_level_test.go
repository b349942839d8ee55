//go:build integration

package durability_test

import (
	"context"
	"fmt"
	"log/slog"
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
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/store/kv"
)

func levelIn(t *testing.T, s *clustertest.SharedStorage) (level string) {
	t.Helper()
	require.NoError(t, s.Storage("test").Scan(t.Context(), kv.SpaceCluster, nil, func(key, value []byte) error {
		if string(key) == "level" {
			level = string(value)
		}
		return nil
	}))
	return level
}

// The shared store and the files of a node get a level only with the cluster, because a node may go
// back until then.
func TestStoresGetTheLevelOfTheirCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const newest = release.FormatLevel
		s, dir := clustertest.NewSharedStorage(), t.TempDir()
		c := clustertest.New(t, 2, clustertest.WithSharedStorage(s),
			clustertest.WithConfig(func(_ int, c *cluster.Config) { c.Dir = filepath.Join(dir, c.Name) }),
			clustertest.WithLevels(func(i int) (int, int) { return 1, newest - i }))
		filesSayLevel := func() bool {
			votes, err := os.ReadFile(filepath.Join(dir, "c01", "votes"))
			require.NoError(t, err)
			return strings.Contains(string(votes), "shoal-level")
		}
		time.Sleep(5 * time.Second)
		if release.OldestLevel < newest { // otherwise no node can go back to an earlier level
			require.Empty(t, levelIn(t, s))
		}
		require.False(t, filesSayLevel())

		c.Stop(1)
		c.Upgrade(1, 1, newest)
		c.Restart(1)
		hasLevel := func() bool { return levelIn(t, s) == fmt.Sprint(newest) && filesSayLevel() }
		eventually(t, 10*time.Second, "the level", hasLevel)
		s.Empty()
		eventually(t, 20*time.Second, "the level in the emptied store", hasLevel)
	})
}

func TestNewClusterTakesTheLevelledStoreOfASingleBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, log := clustertest.NewSharedStorage(), new(said)
		single, err := shoal.New(shoal.WithAnonymous(), shoal.WithStorage(s.Storage("single")))
		require.NoError(t, err)
		require.NoError(t, single.Start(t.Context()))
		require.NoError(t, single.Shutdown(context.Background()))
		clustertest.New(t, 1, clustertest.WithSharedStorage(s),
			clustertest.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
		require.Zero(t, log.count("ERROR"))
	})
}

func TestSharedStoreOfALaterLevelIsLeftAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := clustertest.NewSharedStorage()
		c := clustertest.New(t, 1, disposables(s)...)
		c.Stop(0)
		later := fmt.Sprint(release.FormatLevel + 1)
		require.NoError(t, s.Storage("test").Commit(t.Context(), []shoal.Op{
			{Space: kv.SpaceCluster, Key: []byte("level"), Value: []byte(later)},
		}))
		c.StartAgain(0)
		err := readyWithin(c, 0, 30*time.Second)
		require.ErrorContains(t, err, "start the release that has written it")
		require.NotContains(t, err.Error(), "cannot reach")
		require.Equal(t, later, levelIn(t, s))
	})
}
