package streams_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/streams"
)

// The restore and the streams both create the session of a history when the broker starts. Either
// may come first, so the test starts many brokers.
func TestARestoreAtTheStartMeetsTheStreams(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 5, 1)
		var file bytes.Buffer
		_, err := s.broker(0).Backup(t.Context(), &file, shoal.BackupOptions{})
		require.NoError(t, err)
		path := filepath.Join(t.TempDir(), "backup")
		require.NoError(t, os.WriteFile(path, file.Bytes(), 0o600))
		for range longtest.Or(t, 10, 100) {
			fresh := newSystem(t, s.kind)
			fresh.with(shoal.WithAnonymous(), shoal.WithRestore(path))
			fresh.start()
			fresh.fill(5, 6, 1)
			require.Equal(t, numbers(0, 6, nil), payloads(fresh.read(0, streams.Query{})))
			require.Empty(t, fresh.status(0))
			require.NoError(t, fresh.single.Shutdown(t.Context()))
		}
	}, single)
}
