package wal

import (
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/internal/faults"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

// The contents of a snapshot's meta.json and state.bin are in raft's own format.
func TestFormat(t *testing.T) {
	entry := raft.Log{
		Index: 1, Term: 201, Type: raft.LogBarrier, Data: []byte("data"),
		Extensions: []byte("extensions"), AppendedAt: time.Unix(0, 1<<62),
	}
	formattest.Full(t, &entry)
	cfg := Config{
		Dir: t.TempDir(), Node: "name", Disk: faults.SoundDisk{},
		Logger:    slog.New(slog.DiscardHandler),
		NeedsSync: func(*raft.Log) bool { return true },
	}
	s, err := Open(cfg)
	require.NoError(t, err)
	require.NoError(t, s.Stable.SetUint64([]byte(KeyCluster), 202))
	require.NoError(t, s.Stable.SetUint64([]byte(keyCurrentTerm), 203))
	require.NoError(t, s.Logs.StoreLog(&entry))
	require.NoError(t, s.closer())

	written := os.DirFS(cfg.Dir)
	cfg.Dir = t.TempDir()
	formattest.Check(t, func(f *formattest.File) {
		f.Text("name of the backlog", backlogFile)
		f.Constants("files after damage", "RebuildFile")
		f.Constants("files of a snapshot", "sumFile")
		f.Text("checksum of a snapshot's metadata", checksum([]byte("metadata")))
		var names []string
		require.NoError(t, fs.WalkDir(written, ".", func(name string, d fs.DirEntry, err error) error {
			require.NoError(t, err)
			names = append(names, name)
			if d.IsDir() {
				return os.MkdirAll(filepath.Join(cfg.Dir, name), 0o700)
			}
			b, err := fs.ReadFile(written, name)
			if err != nil || name == lockFile {
				return err
			}
			return os.WriteFile(filepath.Join(cfg.Dir, name), f.Bytes("file "+name, b), 0o600)
		}))
		f.Text("files", strings.Join(names, " "))
	})

	s, err = Open(cfg)
	require.NoError(t, err)
	var read raft.Log
	require.NoError(t, s.Logs.GetLog(1, &read))
	require.Equal(t, entry, read)
	require.NoError(t, s.closer())
}
