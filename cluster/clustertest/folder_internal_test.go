package clustertest

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// vanishing is a file system whose file "probe.tmp" is removed just before it is opened.
type vanishing struct{ files fstest.MapFS }

func (v vanishing) Open(name string) (fs.File, error) {
	if name == "probe.tmp" {
		delete(v.files, name)
	}
	return v.files.Open(name)
}

func TestDataIsCopiedAlthoughATemporaryFileDisappears(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, copyAll(dir, vanishing{fstest.MapFS{
		"log": {Data: []byte("entries")}, "probe.tmp": {}, "votes": {Data: []byte("term")},
	}}))
	require.NoError(t, fstest.TestFS(os.DirFS(dir), "log", "votes"))
	require.NoFileExists(t, filepath.Join(dir, "probe.tmp"))
}
