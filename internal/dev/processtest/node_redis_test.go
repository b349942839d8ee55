//go:build integration

package processtest

import (
	"context"
	"net"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// redisServer is a Redis server that all nodes share. It stores everything that it has
// acknowledged. It has a replica, and the nodes reach it through an address that can lead to either.
type redisServer struct {
	t               *testing.T
	server, replica *testservers.Server
	endpoint        *testservers.Endpoint
}

var _ nemesis.Stores = (*redisServer)(nil)

// newRedis starts a Redis server on a host without a node.
func newRedis(t *testing.T, s *programtest.Switch) *redisServer {
	t.Helper()
	args := []string{"--protected-mode", "no", "--repl-diskless-sync-delay", "0"}
	r := &redisServer{t: t, server: outsideOf(s).Redis(t, args...), replica: outsideOf(s).Redis(t, args...)}
	r.replica.Follow(r.server)
	r.endpoint = testservers.NewEndpoint(t, r.server)
	return r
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
		Listen: func(addr string) (net.Listener, error) { return s.Listen(outside, addr) },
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

// SwitchPrimary does what a managed service does for its maintenance.
func (r *redisServer) SwitchPrimary(standstill time.Duration) {
	old, next := r.server, r.replica
	next.Follow(old)
	time.Sleep(replicaCounted)
	old.Signal(syscall.SIGSTOP)
	next.Promote()
	r.endpoint.LeadTo(next)
	time.Sleep(standstill)
	old.Signal(syscall.SIGCONT)
	old.Follow(next)
	r.server, r.replica = next, old
}

// replicaCounted is the time after which the nodes wait for a replica that has come back.
const replicaCounted = 1500 * time.Millisecond

func (r *redisServer) EmptyStore() { mustSay(r.t, r.server, "FLUSHALL") }

func (r *redisServer) FillStore(full bool) {
	mustSay(r.t, r.server, "CONFIG SET maxmemory "+map[bool]string{true: "1", false: "0"}[full])
}
