//go:build integration

package compattest_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/compattest"
)

// Nodes that share Redis need no directory: a new cluster begins with what the store has.
func TestSharedStoreWithoutTheLog(t *testing.T) {
	t.Parallel()
	set := dataSet{name: "cluster-redis-stopped", store: "redis", nodes: 3}
	for _, commit := range compattest.Releases() {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			extract(t, filepath.Join("testdata", commit, set.name+".tar.zst"), dir)
			logs, err := filepath.Glob(filepath.Join(dir, "c0*"))
			require.NoError(t, err)
			require.Len(t, logs, set.nodes)
			for _, log := range logs {
				require.NoError(t, os.RemoveAll(log))
			}
			b := set.start(t, dir).brokers
			findSessions(t, b)
			findRetainedAndBans(t, b)
		})
	}
}

func withRedis(_ string, s dataSet) bool { return s.store == "redis" }

func TestStoredDataInRedis(t *testing.T) { openDataSets(t, withRedis) }

func TestStoredBacklogsInRedis(t *testing.T) { openBacklogs(t, withRedis) }

func TestStoredTenantsInRedis(t *testing.T) { openTenants(t, withRedis) }

func TestStoredBackupIntoRedis(t *testing.T) { restoreBacklogs(t, withRedis) }

func TestStoredBackupWithTenantsIntoRedis(t *testing.T) { restoreTenants(t, withRedis) }

func TestStoredStreamsInRedis(t *testing.T) { openStreams(t, withRedis) }

func TestStoredBackupWithStreamsIntoRedis(t *testing.T) { restoreStreams(t, withRedis) }

func TestStoredBroadcastsInRedis(t *testing.T) { openBroadcasts(t, withRedis) }

func TestStoredBackupWithBroadcastsIntoRedis(t *testing.T) { restoreBroadcasts(t, withRedis) }
