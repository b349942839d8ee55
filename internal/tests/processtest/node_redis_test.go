package processtest

import (
	"context"
	"net"
	"os/exec"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// redisServer is a Redis server that all nodes share. It stores everything that it has
// acknowledged.
type redisServer struct {
	t      *testing.T
	server *testservers.Server
}

var _ nemesis.Stores = (*redisServer)(nil)

// newRedis starts a Redis server on a host without a node.
func newRedis(t *testing.T, s *programtest.Switch) *redisServer {
	t.Helper()
	return &redisServer{t, outsideOf(s).Redis(t, "--protected-mode", "no")}
}

// outsideOf returns the host of a store that all nodes share. Without a switch, it is loopback.
func outsideOf(s *programtest.Switch) testservers.Host {
	if s == nil {
		return testservers.Host{}
	}
	return testservers.Host{
		IP:      s.IP(outside),
		Command: func(path string, args ...string) *exec.Cmd { return s.Command(outside, path, args...) },
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return s.DialContext(ctx, outside, addr)
		},
	}
}

func mustSay(t *testing.T, s *testservers.Server, command string) {
	t.Helper()
	answer, err := s.Redis(command)
	require.NoError(t, err)
	require.Equal(t, "+OK", answer)
}

func (r *redisServer) CrashStore() { r.server.Kill() }

func (r *redisServer) StoreBack() { r.server.Start() }

func (r *redisServer) StallStore(stalled bool) {
	r.server.Signal(map[bool]syscall.Signal{true: syscall.SIGSTOP, false: syscall.SIGCONT}[stalled])
}

func (r *redisServer) EmptyStore() { mustSay(r.t, r.server, "FLUSHALL") }

func (r *redisServer) FillStore(full bool) {
	mustSay(r.t, r.server, "CONFIG SET maxmemory "+map[bool]string{true: "1", false: "0"}[full])
}
