//go:build integration

package compattest_test

import (
	"slices"
	"testing"

	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// olderSets selects the data sets of the earlier releases that need no server. Each quick test
// opens two of these releases.
func olderSets(t *testing.T) selection {
	releases := compattest.Releases()
	opened := longtest.Some(t, 2, releases[:len(releases)-1])
	return func(commit string, s dataSet) bool {
		return slices.Contains(opened, commit) && s.store != "redis"
	}
}

func TestStoredDataOfOlderReleases(t *testing.T) { openDataSets(t, olderSets(t)) }

func TestStoredBacklogsOfOlderReleases(t *testing.T) { openBacklogs(t, olderSets(t)) }

func TestStoredTenantsOfOlderReleases(t *testing.T) { openTenants(t, olderSets(t)) }

func TestStoredBackupOfOlderReleases(t *testing.T) { restoreBacklogs(t, olderSets(t)) }

func TestStoredBackupWithTenantsOfOlderReleases(t *testing.T) { restoreTenants(t, olderSets(t)) }

func TestStoredStreamsOfOlderReleases(t *testing.T) { openStreams(t, olderSets(t)) }

func TestStoredBackupWithStreamsOfOlderReleases(t *testing.T) { restoreStreams(t, olderSets(t)) }

func TestStoredBroadcastsOfOlderReleases(t *testing.T) { openBroadcasts(t, olderSets(t)) }

func TestStoredBackupWithBroadcastsOfOlderReleases(t *testing.T) { restoreBroadcasts(t, olderSets(t)) }
