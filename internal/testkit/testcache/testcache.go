// Package testcache tells Go's cache of test results about the files that child processes read. The
// cache sees only what the test binary imports or opens itself, so without this a test passes from
// the cache after such a file has changed.
package testcache

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// DependOn makes the result of the test depend on these files, and on all files below these
// directories.
func DependOn(t testing.TB, paths ...string) {
	t.Helper()
	for _, path := range paths {
		// WalkDir opens each directory, for which the cache notes the name, the size and the time
		// of each entry.
		err := filepath.WalkDir(path, func(_ string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			if d.IsDir() && d.Name() == ".git" {
				return fs.SkipDir
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Go returns a command that runs go in the top folder of the module, and makes the result of the
// test depend on all files of the module. The command ignores a workspace, so it sees the module as
// its users do.
func Go(t testing.TB, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = moduleRoot(t)
	cmd.Env = append(cmd.Environ(), "GOWORK=off")
	DependOn(t, cmd.Dir)
	return cmd
}

func moduleRoot(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	t.Fatal("the folder of go.mod is not found; run the test inside of the module")
	return ""
}
