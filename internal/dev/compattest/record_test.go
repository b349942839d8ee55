//go:build integration

package compattest_test

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// TestRecord writes the data sets. record.sh runs it in the source tree of a release.
func TestRecord(t *testing.T) {
	if *record == "" {
		t.Skip("record.sh runs it")
	}
	for _, set := range dataSets {
		t.Run(set.name, func(t *testing.T) {
			if (set.first && !isFirstRelease()) || (set.store == "badger" && isFirstRelease()) {
				t.Skip("this release cannot write it")
			}
			dir := t.TempDir()
			r := set.start(t, dir)
			fill(t, r.brokers)
			if set.snapshot {
				forceSnapshots(t, r.brokers, dir)
			}
			set.end(t, r, dir)
			archive(t, dir, filepath.Join(*record, set.name+".tar.zst"))
		})
	}
}

// forceSnapshots lets the log grow until each node has taken another snapshot.
func forceSnapshots(t *testing.T, b brokers, dir string) {
	t.Helper()
	old := snapshotNames(t, dir) // these lack a part of the content
	for _, payload := range [][]byte{make([]byte, snapshotBytes), nil} {
		require.NoError(t, b[0].Publish(t.Context(),
			shoal.Message{TopicName: "filler", QoS: 1, Retain: true, Payload: payload}))
	}
	require.Eventually(t, func() bool { return snapshots(t, dir, old...) == len(b) },
		timelimit.Of(time.Minute), 10*time.Millisecond)
}

func archive(t *testing.T, dir, file string) {
	t.Helper()
	var data bytes.Buffer
	w := tar.NewWriter(&data)
	require.NoError(t, w.AddFS(os.DirFS(dir)))
	require.NoError(t, w.Close())
	require.NoError(t, compattest.WriteCompressed(file, data.Bytes()))
}

// TestRecordBacklogs writes the data sets. record.sh runs it in the source tree of a release.
func TestRecordBacklogs(t *testing.T) {
	if *record == "" {
		t.Skip("record.sh runs it")
	}
	for name, set := range backlogSets {
		t.Run(name, func(t *testing.T) {
			set.options = []shoal.Option{shoal.WithBacklogWindow(2)}
			dir := t.TempDir()
			r := set.start(t, dir)
			fill(t, r.brokers)
			fillTables(t, r.brokers)
			fillBacklogs(t, r.brokers)
			require.Eventually(t, func() bool {
				return r.brokers.at(1).Metrics().BacklogBytes > 0
			}, timelimit.Of(time.Minute), 10*time.Millisecond, "no backlog is on the disk")
			if set.snapshot {
				forceSnapshots(t, r.brokers, dir)
			}
			set.end(t, r, dir)
			archive(t, dir, filepath.Join(*record, name+".tar.zst"))
		})
	}
	t.Run("backup", func(t *testing.T) {
		b := dataSet{nodes: 3}.start(t, t.TempDir()).brokers
		fill(t, b)
		fillTables(t, b)
		fillBacklogs(t, b)
		var data bytes.Buffer
		_, err := b[0].Backup(t.Context(), &data, shoal.BackupOptions{})
		require.NoError(t, err)
		file := filepath.Join(*record, "backup.zst")
		require.NoError(t, compattest.WriteCompressed(file, data.Bytes()))
	})
}

// TestRecordTenants writes the tenantSets and their backup. record.sh runs it in the source tree of a
// release.
func TestRecordTenants(t *testing.T) {
	if *record == "" {
		t.Skip("record.sh runs it")
	}
	for _, set := range tenantSets {
		t.Run(set.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			p := startPlatform(t, set, dir)
			p.fill(t)
			if set.snapshot {
				forceSnapshots(t, p.brokers, dir)
			}
			set.end(t, p.running, dir)
			archive(t, dir, filepath.Join(*record, set.name+".tar.zst"))
		})
	}
	t.Run("tenants-backup", func(t *testing.T) {
		t.Parallel()
		p := startPlatform(t, dataSet{nodes: 3}, t.TempDir())
		p.fill(t)
		var data bytes.Buffer
		_, err := p.brokers[0].Backup(t.Context(), &data, shoal.BackupOptions{})
		require.NoError(t, err)
		require.NoError(t, compattest.WriteCompressed(filepath.Join(*record, tenantsBackup), data.Bytes()))
	})
}
