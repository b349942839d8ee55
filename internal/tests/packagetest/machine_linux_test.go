//go:build integration

package packagetest

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// machine is this machine's root file system below an overlay, with a network of its own. So a
// package can be installed there, and the broker can listen on its usual ports.
type machine struct {
	t    *testing.T
	pid  string // of the process that keeps the namespaces
	root string
}

// boot runs in new namespaces. /mnt is the directory $2 of the test. systemd does not run: a script
// notes the calls of systemctl.
const boot = `set -e
mount -t tmpfs tmpfs "$1"
cd "$1"
mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
mount --rbind /dev root/dev
mount --rbind /proc root/proc
mount -t tmpfs tmpfs root/run
mount --bind "$2" root/mnt
mkdir -p root/run/systemd/system
printf '#!/bin/sh\necho "$*" >>/run/systemctl\n' >root/usr/local/bin/systemctl
chmod +x root/usr/local/bin/systemctl
ip link set lo up
echo ready
exec cat`

func newMachine(t *testing.T, shared string) *machine {
	t.Helper()
	dir := t.TempDir()
	cmd := exec.Command("unshare", "--mount", "--net", "sh", "-c", boot, "sh", dir, shared)
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = in.Close()
		_ = cmd.Wait()
	})
	if line, _ := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		t.Skipf("no private copy of the file system, as user %d: %s", os.Getuid(), line)
	}
	return &machine{t, strconv.Itoa(cmd.Process.Pid), filepath.Join(dir, "root")}
}

// command runs a line of the shell on the machine, as root.
func (m *machine) command(line string) *exec.Cmd {
	cmd := exec.CommandContext(m.t.Context(), "nsenter", "--target", m.pid, "--mount", "--net",
		"chroot", m.root, "sh", "-ec", line)
	cmd.Env = []string{"PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C"}
	return cmd
}

// run returns the output of a line that must succeed.
func (m *machine) run(line string) string {
	m.t.Helper()
	out, err := m.command(line).CombinedOutput()
	require.NoError(m.t, err, "%s: %s", line, out)
	return string(out)
}
