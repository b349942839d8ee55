package testservers

import (
	"cmp"
	"context"
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shoalmq/shoal/internal/testkit/testports"
)

// Host is a network namespace in which servers run. The zero Host is the test's own loopback.
type Host struct {
	IP      string
	Command func(path string, args ...string) *exec.Cmd
	Dial    func(ctx context.Context, addr string) (net.Conn, error)
	Listen  func(addr string) (net.Listener, error)
}

func (h Host) ip() string { return cmp.Or(h.IP, "127.0.0.1") }

func (h Host) command(ctx context.Context, path string, args ...string) *exec.Cmd {
	if h.Command != nil {
		return h.Command(path, args...)
	}
	return exec.CommandContext(ctx, path, args...)
}

// Shards describes a Redis Cluster, and has its servers once it is started.
type Shards struct {
	Primaries int
	Replicas  bool // each primary has one
	Valkey    bool
	Host      Host
	Args      []string // additional options of the servers

	Servers []*Server // the first primaries first
	t       testing.TB
}

// RedisClusterNode starts a Redis server that can join a Redis Cluster.
func RedisClusterNode(t testing.TB) *Server {
	t.Helper()
	return (&Shards{t: t}).startNode()
}

// RedisCluster starts a Redis Cluster with three primaries and a replica for each of them. It
// returns the primaries first.
func RedisCluster(t testing.TB) []*Server {
	t.Helper()
	return (&Shards{Primaries: 3, Replicas: true}).Start(t).Servers
}

func (c *Shards) startNode() *Server {
	c.t.Helper()
	name := "redis-server"
	if c.Valkey {
		name = Tool(c.t, "valkey-server")
	}
	s := newServer(c.t, name)
	s.host = c.Host
	s.bus = testports.Reserve(c.t, 1)[0]
	c.Servers = append(c.Servers, s)
	return startRedis(c.t, s, append([]string{
		"--cluster-enabled", "yes", "--cluster-port", strconv.Itoa(s.bus),
		"--cluster-node-timeout", "2000", "--cluster-require-full-coverage", "no",
		"--cluster-allow-replica-migration", "no", "--cluster-announce-ip", c.Host.ip(),
		"--repl-diskless-sync-delay", "0", "--protected-mode", "no",
	}, c.Args...))
}

// Start starts the cluster, and returns c when it is whole.
func (c *Shards) Start(t testing.TB) *Shards {
	t.Helper()
	const slots = 1 << 14
	c.t = t
	for i := range c.Primaries {
		s := c.startNode()
		s.must("CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(i*slots/c.Primaries),
			strconv.Itoa((i+1)*slots/c.Primaries-1))
		s.must("CLUSTER", "SET-CONFIG-EPOCH", strconv.Itoa(i+1))
	}
	if c.Replicas {
		for range c.Primaries {
			c.startNode()
		}
	}
	for _, s := range c.Servers {
		c.introduce(s)
	}
	for i, s := range c.Servers[c.Primaries:] {
		await(t, "a replica knows its primary", func() bool {
			answer, err := s.Redis("CLUSTER", "REPLICATE", c.Servers[i].ID())
			return err == nil && answer == "+OK"
		})
	}
	c.AwaitWhole()
	return c
}

// introduce lets all other servers meet s, which is faster than their gossip.
func (c *Shards) introduce(s *Server) {
	c.t.Helper()
	for _, other := range c.Servers[:slices.Index(c.Servers, s)] {
		other.must("CLUSTER", "MEET", c.Host.ip(), strconv.Itoa(s.port), strconv.Itoa(s.bus))
	}
}

// AwaitWhole returns when all servers know each other, none counts as failed, and the replicas have
// the data of their primaries.
func (c *Shards) AwaitWhole() {
	c.t.Helper()
	for _, s := range c.Servers {
		await(c.t, "the cluster is whole", func() bool {
			nodes := s.RedisNodes()
			return strings.Contains(s.info("CLUSTER", "INFO"), "cluster_state:ok") &&
				strings.Contains(s.info("CLUSTER", "INFO"), "cluster_slots_ok:16384") &&
				strings.Count(nodes, "\n")+1 == len(c.Servers) &&
				!strings.Contains(nodes, "fail") && !strings.Contains(nodes, "handshake") &&
				!strings.Contains(s.RedisInfo("replication"), "master_link_status:down")
		})
	}
}

// URL returns the URL of the cluster.
func (c *Shards) URL() string {
	var addrs []string
	for _, s := range c.Servers {
		addrs = append(addrs, s.Addr())
	}
	return "redis://" + addrs[0] + "?addr=" + strings.Join(addrs, "&addr=")
}

// Add starts a primary without slots.
func (c *Shards) Add() *Server {
	c.t.Helper()
	s := c.startNode()
	c.introduce(s)
	c.AwaitWhole()
	return s
}

// Reshard moves some slots with redis-cli.
func (c *Shards) Reshard(from, to *Server, slots int) {
	c.t.Helper()
	c.cli("reshard", from.Addr(), "--cluster-from", from.ID(), "--cluster-to", to.ID(),
		"--cluster-slots", strconv.Itoa(slots), "--cluster-yes")
}

// Remove removes a server without slots, and ends it.
func (c *Shards) Remove(s *Server) {
	c.t.Helper()
	c.Servers = slices.DeleteFunc(c.Servers, func(other *Server) bool { return other == s })
	c.cli("del-node", s.Addr(), s.ID())
	s.Kill()
}

// cli runs a command of redis-cli --cluster, once the servers agree about the slots.
func (c *Shards) cli(args ...string) {
	c.t.Helper()
	run := func(args ...string) ([]byte, error) {
		return c.Host.command(c.t.Context(), program(c.t, "redis-cli"),
			append([]string{"--cluster"}, args...)...).CombinedOutput()
	}
	await(c.t, "the servers agree about the slots", func() bool {
		_, err := run("check", args[1])
		return err == nil
	})
	if out, err := run(args...); err != nil {
		c.t.Fatalf("redis-cli --cluster %v: %v\n%s", args, err, out[max(0, len(out)-2000):])
	}
}

// ID returns the ID of a server in a Redis Cluster.
func (s *Server) ID() string { return s.RedisText("CLUSTER", "MYID") }

// RedisNodes returns the response to CLUSTER NODES.
func (s *Server) RedisNodes() string { return s.RedisText("CLUSTER", "NODES") }

// IsPrimary reports whether a Redis server answers, and is no replica.
func (s *Server) IsPrimary() bool { return strings.Contains(s.RedisInfo("replication"), "role:master") }

// PID returns the ID of the process.
func (s *Server) PID() int { return s.cmd.Process.Pid }
