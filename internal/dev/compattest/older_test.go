//go:build integration

package compattest_test

import "testing"

func olderSets(commit string, s dataSet) bool { return !quickSets(commit, s) && !withRedis(commit, s) }

func TestStoredDataOfOlderReleases(t *testing.T) { openDataSets(t, olderSets) }

func TestStoredBacklogsOfOlderReleases(t *testing.T) { openBacklogs(t, olderSets) }

func TestStoredTenantsOfOlderReleases(t *testing.T) { openTenants(t, olderSets) }

func TestStoredBackupOfOlderReleases(t *testing.T) { restoreBacklogs(t, olderSets) }

func TestStoredBackupWithTenantsOfOlderReleases(t *testing.T) { restoreTenants(t, olderSets) }

func TestStoredStreamsOfOlderReleases(t *testing.T) { openStreams(t, olderSets) }

func TestStoredBackupWithStreamsOfOlderReleases(t *testing.T) { restoreStreams(t, olderSets) }

func TestStoredBroadcastsOfOlderReleases(t *testing.T) { openBroadcasts(t, olderSets) }

func TestStoredBackupWithBroadcastsOfOlderReleases(t *testing.T) { restoreBroadcasts(t, olderSets) }
