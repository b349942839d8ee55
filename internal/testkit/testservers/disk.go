package testservers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// Disk is a small file system of its own, which a test can fill.
type Disk struct {
	Dir string
	t   testing.TB
}

// SmallDisk mounts a tmpfs until the test ends. That needs root on Linux; otherwise the test is
// skipped.
func SmallDisk(t testing.TB, mebibytes int) *Disk {
	t.Helper()
	d, err := MountDisk(t, t.TempDir(), mebibytes)
	if err != nil {
		t.Skip(err)
	}
	return d
}

// MountDisk is SmallDisk in a directory of the caller's choice, with an error in place of the skip.
func MountDisk(t testing.TB, dir string, mebibytes int) (*Disk, error) {
	t.Helper()
	requireTag(t)
	mount := exec.CommandContext(t.Context(), "mount", "-t", "tmpfs", "-o",
		fmt.Sprintf("size=%dm", mebibytes), "tmpfs", dir)
	if out, err := mount.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("no disk that can be filled: %w %s", err, out)
	}
	t.Cleanup(func() { _ = exec.CommandContext(context.Background(), "umount", "-l", dir).Run() })
	return &Disk{Dir: dir, t: t}, nil
}

// Fill takes all free space, as another program would.
func (d *Disk) Fill() {
	d.t.Helper()
	f, err := os.OpenFile(filepath.Join(d.Dir, "filler"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		d.t.Fatal(err)
	}
	for block := make([]byte, 1<<20); err == nil; {
		_, err = f.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) || f.Close() != nil {
		d.t.Fatal(err)
	}
}

// Free gives back what Fill has taken.
func (d *Disk) Free() {
	d.t.Helper()
	if err := os.RemoveAll(filepath.Join(d.Dir, "filler")); err != nil {
		d.t.Fatal(err)
	}
}
