package file_test

import (
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// Each part that the script has written is a valid file, which lacks a user.
func TestFileIsAppliedWhenItsWriterHasFinished(t *testing.T) {
	t.Parallel() // it waits
	line := func(name string) string { return "  " + name + ": {password: '" + hash(t, "x") + "'}\n" }
	// Each case returns the path that is configured for the file that is written.
	for name, prepare := range map[string]func(t *testing.T, path string) (configured string){
		"in place": func(_ *testing.T, path string) string { return path },
		"removed":  func(_ *testing.T, path string) string { return path },
		"behind a link": func(t *testing.T, path string) string {
			link := filepath.Join(t.TempDir(), "link.yml")
			require.NoError(t, os.Symlink(path, link))
			return link
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := write(t, "", "users:\n"+line("ann")+line("bob"))
			configured := prepare(t, path)
			a := open(t, file.Config{Path: configured})
			var changes atomic.Int32
			a.OnInvalidate(func() { changes.Add(1) })
			if name == "removed" {
				require.NoError(t, os.Remove(path))
			}
			f, err := os.Create(path)
			require.NoError(t, err)
			for _, part := range []string{"users:\n" + line("ann"), line("bob") + line("cat")} {
				require.Never(t, func() bool {
					require.NoError(t, os.WriteFile(configured+".other", nil, 0o600))
					return changes.Load() > 0
				}, 1500*time.Millisecond, 300*time.Millisecond)
				_, err = f.WriteString(part)
				require.NoError(t, err)
			}
			require.NoError(t, f.Close())
			require.Eventually(t, func() bool { return changes.Load() == 1 },
				timelimit.Of(30*time.Second), 10*time.Millisecond)
			_, err = a.Authenticate(t.Context(), user("cat", "x"))
			require.NoError(t, err)
		})
	}
}

func TestBusyDirectoryDelaysNoChange(t *testing.T) {
	t.Parallel() // it waits
	path := write(t, "", "users: {}")
	a := open(t, file.Config{Path: path})
	write(t, path, "users: {ann: {password: '"+hash(t, "x")+"'}}")
	require.Eventually(t, func() bool {
		require.NoError(t, os.WriteFile(path+".log", []byte("a line"), 0o600))
		_, err := a.Authenticate(t.Context(), user("ann", "x"))
		return err == nil
	}, timelimit.Of(10*time.Second), 5*time.Millisecond)
}
