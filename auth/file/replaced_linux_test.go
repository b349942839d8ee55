package file_test

import (
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// layout prepares a file in dir. It returns the path to configure, and a function that opens the
// next version of the file for writing.
type layout func(t *testing.T, dir string) (configured string, next func() *os.File)

// create creates a file with its directories, or empties it.
func create(t *testing.T, path ...string) *os.File {
	t.Helper()
	name := filepath.Join(path...)
	require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o700))
	f, err := os.Create(name)
	require.NoError(t, err)
	return f
}

// relink creates or replaces a symbolic link in one step.
func relink(t *testing.T, target, link string) {
	t.Helper()
	require.NoError(t, os.Symlink(target, link+".new"))
	require.NoError(t, os.Rename(link+".new", link))
}

var layouts = map[string]layout{
	// As with a file that is mounted into a container, its directory does not see the writer.
	"another name of the file": func(t *testing.T, dir string) (string, func() *os.File) {
		require.NoError(t, create(t, dir, "host/users").Close())
		require.NoError(t, os.Link(dir+"/host/users", dir+"/users"))
		return dir + "/users", func() *os.File { return create(t, dir, "host/users") }
	},
	"directory deleted": func(t *testing.T, dir string) (string, func() *os.File) {
		return dir + "/etc/users", func() *os.File {
			require.NoError(t, os.RemoveAll(dir+"/etc"))
			return create(t, dir, "etc/users")
		}
	},
	"parent directory renamed": func(t *testing.T, dir string) (string, func() *os.File) {
		require.NoError(t, os.Mkdir(dir+"/etc", 0o700))
		return dir + "/etc/shoal/users", func() *os.File {
			require.NoError(t, os.Rename(dir+"/etc", t.TempDir()+"/old"))
			return create(t, dir, "etc/shoal/users")
		}
	},
	"link to the directory": func(t *testing.T, dir string) (string, func() *os.File) {
		return dir + "/current/users", func() *os.File {
			release := t.TempDir()
			relink(t, release, dir+"/current")
			return create(t, release, "users")
		}
	},
	"link to the file": func(t *testing.T, dir string) (string, func() *os.File) {
		return dir + "/users", func() *os.File {
			f := create(t, t.TempDir(), "users")
			relink(t, f.Name(), dir+"/users")
			return f
		}
	},
	"Kubernetes": func(t *testing.T, dir string) (string, func() *os.File) {
		relink(t, "..data/users", dir+"/users")
		return dir + "/users", func() *os.File {
			version := t.TempDir()
			f := create(t, version, "users")
			relink(t, version, dir+"/..data")
			return f
		}
	},
}

func TestChangeAppliesHoweverTheFileIsReplaced(t *testing.T) {
	t.Parallel() // it waits
	var all sync.WaitGroup
	for name, prepare := range layouts {
		all.Go(func() { t.Run(name, func(t *testing.T) { checkLayout(t, prepare) }) })
	}
	all.Wait()
}

func checkLayout(t *testing.T, prepare layout) {
	t.Helper()
	path, next := prepare(t, t.TempDir())
	stored := hash(t, "x")
	add := func(f *os.File, name string) {
		_, err := f.WriteString(name + ":" + stored + "\n")
		require.NoError(t, err)
	}
	f := next()
	add(f, "ann")
	require.NoError(t, f.Close())
	a := open(t, file.Config{MosquittoPasswords: path})
	var changes atomic.Int32
	a.OnInvalidate(func() { changes.Add(1) })
	finish := func(name string) {
		add(f, name)
		require.NoError(t, f.Close())
		require.Eventually(t, func() bool { return changes.Swap(0) > 0 },
			timelimit.Of(10*time.Second), 10*time.Millisecond, "the file with %s is not read", name)
		_, err := a.Authenticate(t.Context(), user(name, "x"))
		require.NoError(t, err)
	}

	f = next()
	finish("bob")

	f = next()
	add(f, "cat")
	require.Never(t, func() bool { return changes.Load() > 0 }, 2*time.Second,
		100*time.Millisecond, "half of the file is applied")
	require.ErrorContains(t, a.Reload(), "still being written")
	finish("dan")
}

// Linux reports these changes as writes, but no close follows, because nobody has opened the file.
func TestChangeWithoutOpeningTheFileApplies(t *testing.T) {
	t.Parallel() // it waits
	path := t.TempDir() + "/users"
	ann, bob := "ann:"+hash(t, "x")+"\n", "bob:"+hash(t, "x")+"\n"
	require.NoError(t, os.WriteFile(path, []byte(ann+bob), 0o600))
	a := open(t, file.Config{MosquittoPasswords: path})
	requireRemoved := func(name string) {
		require.Eventually(t, func() bool {
			_, err := a.Authenticate(t.Context(), user(name, "x"))
			return err != nil
		}, timelimit.Of(10*time.Second), 100*time.Millisecond, "%s can still log in", name)
		require.NoError(t, a.Reload())
	}

	require.NoError(t, os.Truncate(path, int64(len(ann))))
	requireRemoved("bob")

	require.NoError(t, os.WriteFile(path, []byte(bob), 0o600))
	require.NoError(t, os.Chtimes(path, time.Time{}, time.Now())) // as touch -c -m does
	requireRemoved("ann")
}
