//go:build integration

package compattest_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// Nodes that share Redis need no directory: a new cluster starts with what the store has.
func TestSharedStoreWithoutTheLog(t *testing.T) {
	t.Parallel()
	set := dataSet{name: "cluster-redis-stopped", store: "redis", nodes: 3}
	for _, commit := range longtest.Some(t, 1, compattest.Releases()) {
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

// withRedis selects the data sets in Redis. The quick tests open only those of the latest release.
func withRedis(t *testing.T) selection {
	releases := compattest.Releases()
	opened := longtest.Or(t, releases[len(releases)-1:], releases)
	return func(commit string, s dataSet) bool {
		return s.store == "redis" && slices.Contains(opened, commit)
	}
}

func TestStoredDataInRedis(t *testing.T) { openDataSets(t, withRedis(t)) }

func TestStoredBacklogsInRedis(t *testing.T) { openBacklogs(t, withRedis(t)) }

func TestStoredTenantsInRedis(t *testing.T) { openTenants(t, withRedis(t)) }

func TestStoredBackupIntoRedis(t *testing.T) { restoreBacklogs(t, withRedis(t)) }

func TestStoredBackupWithTenantsIntoRedis(t *testing.T) { restoreTenants(t, withRedis(t)) }

func TestStoredStreamsInRedis(t *testing.T) { openStreams(t, withRedis(t)) }

func TestStoredBackupWithStreamsIntoRedis(t *testing.T) { restoreStreams(t, withRedis(t)) }

func TestStoredBroadcastsInRedis(t *testing.T) { openBroadcasts(t, withRedis(t)) }

func TestStoredBackupWithBroadcastsIntoRedis(t *testing.T) { restoreBroadcasts(t, withRedis(t)) }
