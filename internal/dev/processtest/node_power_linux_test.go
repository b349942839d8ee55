//go:build integration

package processtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// image is a file system in a file, whose power can be cut.
type image struct {
	t         *testing.T
	file, dir string
}

// mountImage mounts a new file system at dir until the test ends, or skips the test.
func mountImage(t *testing.T, kind, dir string) image {
	t.Helper()
	m := image{t, filepath.Join(t.TempDir(), "image"), dir}
	require.NoError(t, os.MkdirAll(dir, 0o700))
	require.NoError(t, os.WriteFile(m.file, nil, 0o600))
	require.NoError(t, os.Truncate(m.file, 1<<30))
	if err := m.run("mkfs."+kind, "-q", m.file); err != nil {
		t.Skip(err)
	}
	if err := m.run("mount", "-o", "loop", m.file, dir); err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { _ = m.run("umount", "-l", dir) })
	return m
}

func (image) run(program string, args ...string) error {
	if out, err := exec.CommandContext(context.Background(), program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w %s", program, err, out)
	}
	return nil
}

// shutDown makes the file system write nothing more, not even its journal.
func (m image) shutDown() {
	const request, noLogFlush = 0x8004587d, 2 // FS_IOC_SHUTDOWN of ext4 and xfs
	var own, parent unix.Stat_t
	require.NoError(m.t, unix.Stat(m.dir, &own))
	require.NoError(m.t, unix.Stat(filepath.Dir(m.dir), &parent))
	require.NotEqual(m.t, parent.Dev, own.Dev, "only the image may be shut down")
	dir, err := os.Open(m.dir)
	require.NoError(m.t, err)
	require.NoError(m.t, unix.IoctlSetPointerInt(int(dir.Fd()), request, noLogFlush))
	_ = dir.Close() // the file system has failed
}

// remount drops what was only in memory. It mounts a copy of the image, because the mount namespace
// of another test may keep the failed file system alive.
func (m image) remount() {
	require.NoError(m.t, m.run("umount", m.dir))
	require.NoError(m.t, m.run("cp", "--sparse=always", m.file, m.file+".copy"))
	require.NoError(m.t, os.Rename(m.file+".copy", m.file))
	require.NoError(m.t, m.run("mount", "-o", "loop", m.file, m.dir))
}

// powered has nodes that each have an image.
type powered struct {
	*proxied
	images []image
}

var _ nemesis.Powered = powered{}

// CutPower suspends the processes first, so that none of them reacts to its failed disk.
func (p powered) CutPower(nodes ...int) {
	for _, i := range nodes {
		p.member(i).Signal(p.t, syscall.SIGSTOP)
	}
	for _, i := range nodes {
		p.images[i].shutDown()
	}
	for _, i := range nodes {
		p.Kill(i)
		p.images[i].remount()
	}
}

// TestPowerCuts checks the guarantees for clients of three processes with the default settings,
// whose file systems are shut down without a flush. CHAOS_SEED selects a seed.
func TestPowerCuts(t *testing.T) {
	longtest.Only(t, "three processes for a minute")
	seed := uint64(2)
	if text := os.Getenv("CHAOS_SEED"); text != "" {
		_, err := fmt.Sscan(text, &seed)
		require.NoError(t, err, "CHAOS_SEED")
	}
	for _, kind := range []string{"ext4", "xfs"} {
		t.Run(kind, func(t *testing.T) {
			var p powered
			nodes := newProcesses(t)
			for i := range 3 {
				p.images = append(p.images, mountImage(t, kind, filepath.Join(nodes.data, nodeName(i))))
				nodes.disks[nodeName(i)] = nil // no tmpfs
			}
			p.proxied = startProxiedOf(nodes, 3, "-presence",
				"-raft-snapshot-bytes", fmt.Sprint(nemesis.SnapshotBytes(seed)),
				"-backlog-window", fmt.Sprint(nemesis.BacklogWindow(seed)))
			h := nemesis.RunOn(t, p, nemesis.Options{
				Seed: seed, Lasts: 25 * time.Second, Hurry: true, Presence: true,
				Kinds: append(nemesis.PowerKinds(), nemesis.PowerCutAll, nemesis.PowerCutAll),
			})
			nemesis.Verify(t, h, t.Name(), history.Options{})
		})
	}
}
