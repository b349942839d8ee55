//go:build integration && unix

package processtest

import (
	"fmt"
	"net"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// With 1,024 open files, 1,100 clients and 300 silent connections for each node, the nodes can still
// open new segments of their logs, and no connected client is cut.
func TestClientsLeaveFilesForTheCluster(t *testing.T) {
	longtest.Only(t, "thousands of clients connect")
	for _, nodes := range []int{1, 3} {
		t.Run(strconv.Itoa(nodes), func(t *testing.T) {
			members := newMembers(t, nodes)
			for _, m := range members {
				m.args = append(m.args, "-data-dir", t.TempDir(), "-http", "")
			}
			for _, m := range members {
				m.Process = shoal.StartBy(t, func(path string, args ...string) *exec.Cmd {
					return exec.CommandContext(t.Context(), "sh",
						append([]string{"-c", `ulimit -n 1024 && exec "$0" "$@"`, path}, args...)...)
				}, m.args...)
			}
			var connected []*mqtttest.Client
			var publishers []*mqtttest.Client
			for _, m := range members {
				m.Await(t, "the limit of open files is low")
				m.Await(t, started)
				publishers = append(publishers, programtest.Connect(t, m.tcp, "pub"+m.name, false))
				connected = append(connected, overfill(t, m)...)
			}
			for i := range 40 { // more than two segments
				publishers[i%nodes].PublishRetained(1, "big", strings.Repeat("m", 1<<20))
			}
			for _, c := range connected {
				c.ExpectQuiet()
			}
			for _, m := range members {
				m.Await(t, "raise the limit of 1024 open files")
				m.Await(t, "closed without CONNACK")
				require.NotContains(t, strings.Join(m.Lines(), "\n"), "too many open files")
			}
		})
	}
}

// overfill opens more connections than a node can have, and returns the clients that it accepts.
func overfill(t *testing.T, m *member) (connected []*mqtttest.Client) {
	t.Helper()
	dial := func() *mqtttest.Client {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", fmt.Sprint("127.0.0.1:", m.tcp))
		require.NoError(t, err)
		return newClient(t, conn, packets.V5)
	}
	for i := range 1100 {
		if i == 1000 {
			for range 300 {
				dial()
			}
		}
		c := dial()
		ack := c.TryConnect(&packets.Connect{ClientID: fmt.Sprint(m.name, "-", i), CleanStart: true})
		if ack.ReasonCode == packets.Success {
			connected = append(connected, c)
			continue
		}
		require.Equal(t, packets.ServerBusy, ack.ReasonCode)
		require.Contains(t, ack.Properties.ReasonString.Value, "open files")
	}
	t.Logf("%s has accepted %d clients", m.name, len(connected))
	require.Greater(t, len(connected), 750)
	return connected
}
