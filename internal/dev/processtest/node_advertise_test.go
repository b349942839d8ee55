//go:build integration

package processtest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

// A node with -advertise announces that address. With the level debug, the log has the messages of
// raft and gossip.
func TestAdvertise(t *testing.T) {
	t.Parallel()
	m := newMembers(t, 1)[0]
	ports := programtest.FreePorts(t, 2)
	port, advertised := fmt.Sprint(ports[0]), fmt.Sprint(ports[1])
	m.args = append(slices.Clone(m.args), "-bind-ip", "0.0.0.0", "-advertise", "localhost", "-http",
		":"+port, "-log-level", "debug", "-raft-log-level", "debug")
	m.Process = shoal.StartIn(t, t.TempDir(),
		[]string{"SHOAL_CLUSTER_ADVERTISE_PORT=" + advertised, "SHOAL_CLUSTER_SECRET=" + clusterapi.NewSecret()}, m.args...)
	m.Await(t, started)
	m.Await(t, "gossip=127.0.0.1:"+advertised+" ")
	m.Await(t, "DBG [INFO]  entering follower state")
	for _, line := range m.Lines() {
		require.NotContains(t, line, "chose the address")
	}
	m.Interrupt(t)
}
