package boltfile

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func filled(t *testing.T, o Options) (f *File, path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "db")
	o.NoSync = true
	f, err := Open(path, o)
	require.NoError(t, err)
	for i := range 100 {
		require.NoError(t, f.Commit([]Op{{"s", fmt.Append(nil, i), fmt.Appendf(nil, "value %01000d", i)}}))
	}
	return f, path
}

func all([]byte, []byte) bool { return true }

func TestChangedValueIsFound(t *testing.T) {
	for _, o := range []Options{{}, {Backlog: true}} {
		f, path := filled(t, o)
		require.NoError(t, f.Close())
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		changed := bytes.ReplaceAll(content, []byte("value"), []byte("VALUE"))
		require.NoError(t, os.WriteFile(path, changed, 0o600))
		f, err = Open(path, o)
		if o.Backlog { // it is verified when it is read
			require.NoError(t, err)
			err = f.Read([]byte("s"), nil, all)
			require.NoError(t, f.Close())
		}
		require.ErrorIs(t, err, ErrDamaged)
	}
}

// Reading after the end of the file causes a memory fault. After it, only Close still works.
func TestFileTruncatedWhileOpen(t *testing.T) {
	f, path := filled(t, Options{})
	require.NoError(t, os.Truncate(path, 2*4096))
	require.ErrorIs(t, f.Read([]byte("s"), nil, all), ErrDamaged)
	require.ErrorIs(t, f.Commit([]Op{{Space: "s"}}), ErrDamaged)
	require.NoError(t, f.Close())
}
