//go:build integration

package processtest

import (
	"fmt"
	"io/fs"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// All that the server creates is private to its user, whatever the umask is.
func TestFilesArePrivate(t *testing.T) {
	t.Parallel()
	for name, args := range map[string]string{
		"a single broker": "-storage-path store/mqtt.db",
		"a node": "-node-name c01 -raft-bootstrap -raft-dir store/raft -raft-snapshot-bytes 4096 " +
			"-gossip-port %[1]d -raft-port %[2]d -grpc-port %[3]d",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, ports := t.TempDir(), programtest.FreePorts(t, 5)
			isNode := strings.Contains(args, "%")
			if isNode {
				args = fmt.Sprintf(args, ports[2], ports[3], ports[4])
			}
			args += fmt.Sprintf(" -data-dir data -log-file logs/shoal.log -ws= -tcp 127.0.0.1:%d "+
				"-http 127.0.0.1:%d", ports[0], ports[1])
			cmd := exec.CommandContext(t.Context(), "sh", "-c", "umask 0; exec "+shoal.Path(t)+" "+args)
			cmd.Dir = dir
			p := programtest.StartCommand(t, cmd)
			p.Await(t, started)
			c := programtest.Connect(t, ports[0], "c", true)
			require.Eventually(t, func() bool {
				c.PublishRetained(1, "t", strings.Repeat("x", 8192))
				snapshots, _ := filepath.Glob(dir + "/store/raft/snapshots/*[0-9]/state.bin")
				return !isNode || len(snapshots) > 0
			}, timelimit.Of(30*time.Second), 50*time.Millisecond)
			p.Interrupt(t)
			require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
				require.NoError(t, err)
				info, err := d.Info()
				require.NoError(t, err)
				if path != dir {
					assert.Zero(t, info.Mode()&0o077, "%s is %s", path, info.Mode())
				}
				return nil
			}))
		})
	}
}
