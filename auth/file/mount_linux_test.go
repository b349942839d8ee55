//go:build integration

package file_test

import (
	"os"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMountedFileIsEditedInPlace(t *testing.T) {
	t.Parallel() // it waits
	checkLayout(t, func(t *testing.T, dir string) (string, func() *os.File) {
		next := func() *os.File { return create(t, dir, "host/users") }
		require.NoError(t, next().Close())
		require.NoError(t, create(t, dir, "users").Close())
		if err := syscall.Mount(dir+"/host/users", dir+"/users", "", syscall.MS_BIND, ""); err != nil {
			t.Skip("mounting needs root:", err)
		}
		t.Cleanup(func() { require.NoError(t, syscall.Unmount(dir+"/users", syscall.MNT_DETACH)) })
		return dir + "/users", next
	})
}
