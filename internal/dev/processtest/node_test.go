//go:build integration

package processtest

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// member is a node of a cluster of processes. It stays the same when the process restarts.
type member struct {
	*programtest.Process
	name   string
	tcp    int
	args   []string
	gossip string
}

// newMembers returns nodes that have not been started. The first one creates the cluster.
func newMembers(t *testing.T, n int, more ...string) []*member {
	t.Helper()
	ports := programtest.FreePorts(t, 5*n)
	members := make([]*member, n)
	var gossip []string
	for i := range members {
		p := ports[5*i:]
		members[i] = &member{name: nodeName(i), tcp: p[0], gossip: fmt.Sprint("localhost:", p[2])}
		members[i].args = append([]string{
			"-node-name", nodeName(i), "-tcp", fmt.Sprint("127.0.0.1:", p[0]), "-ws", fmt.Sprint("127.0.0.1:", p[1]),
			"-gossip-port", strconv.Itoa(p[2]), "-raft-port", strconv.Itoa(p[3]), "-grpc-port",
			strconv.Itoa(p[4]),
		}, more...)
		gossip = append(gossip, members[i].gossip)
	}
	members[0].args = append(members[0].args, "-raft-bootstrap")
	for _, m := range members {
		m.args = append(m.args, "-members", strings.Join(gossip, ","))
	}
	return members
}

// beginTogether lets members create the cluster together. Then a member that has lost its data, and
// does not reach the others, does not create another one.
func beginTogether(members []*member) {
	for _, m := range members {
		m.args = append(slices.DeleteFunc(m.args, func(a string) bool {
			return a == "-raft-bootstrap"
		}), "-raft-expect", strconv.Itoa(len(members)))
	}
}

// flag returns the value of a flag.
func (m *member) flag(name string) string { return m.args[slices.Index(m.args, name)+1] }

func (m *member) start(t *testing.T) {
	t.Helper()
	m.Process = shoal.Start(t, m.args...)
}

func startAll(t *testing.T, members []*member) {
	t.Helper()
	for _, m := range members {
		m.start(t)
	}
	for _, m := range members {
		m.Await(t, started)
	}
}

func TestThreeProcessesAreOneBroker(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{
		"raft port":   nil,
		"grpc-enable": {"-grpc-enable"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := newMembers(t, 3, flags...)
			startAll(t, members)
			for i, m := range members {
				// The same client connects to one node after another.
				sub := programtest.Connect(t, m.tcp, "sub", false)
				sub.Subscribe(2, "a/+")
				pub := programtest.Connect(t, members[(i+1)%3].tcp, "pub", false)
				for qos := range packets.QoS(3) {
					pub.Publish(qos, "a/b", strconv.Itoa(int(qos)))
				}
				for qos := range packets.QoS(3) {
					require.Equal(t, qos, sub.ExpectPublish("a/b", strconv.Itoa(int(qos))).QoS)
				}
				pub.Disconnect()
				sub.Disconnect()
			}
			for _, m := range members {
				m.Interrupt(t)
			}
		})
	}
}

// Three processes create a cluster together with -raft-expect.
func TestExpectedSize(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 3)
	beginTogether(members)
	startAll(t, members)
	sub := programtest.Connect(t, members[0].tcp, "sub", false)
	sub.Subscribe(1, "a")
	programtest.Connect(t, members[2].tcp, "pub", false).Publish(1, "a", "x")
	sub.ExpectPublish("a", "x")
	for _, m := range members {
		m.Interrupt(t)
	}
}

func TestOneProcessRestarts(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*testing.T, *member){
		"SIGTERM": func(t *testing.T, m *member) {
			m.Signal(t, syscall.SIGTERM)
			require.Equal(t, 0, m.Exit(t))
		},
		"SIGKILL": func(_ *testing.T, m *member) { m.Kill() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := newMembers(t, 3, "-data-dir", t.TempDir())
			startAll(t, members)
			sub := programtest.Connect(t, members[1].tcp, "sub", true)
			sub.Subscribe(1, "a/#")
			sub.Disconnect()
			home := programtest.Connect(t, members[0].tcp, "home", true)
			home.Subscribe(1, "home/#")
			home.Disconnect()
			stop(t, members[0])

			pub := programtest.Connect(t, members[2].tcp, "pub", false)
			pub.PublishRetained(1, "a/meanwhile", "kept")
			members[0].start(t)
			members[0].Await(t, started)
			sub = programtest.Connect(t, members[0].tcp, "sub", true)
			require.True(t, sub.Ack.SessionPresent)
			sub.ExpectPublish("a/meanwhile", "kept")
			fresh := programtest.Connect(t, members[0].tcp, "fresh", false)
			fresh.Subscribe(0, "a/meanwhile")
			require.True(t, fresh.ExpectPublish("a/meanwhile", "kept").Retain)
			pub.Publish(1, "a/now", "again")
			sub.ExpectPublish("a/now", "again")
			home = programtest.Connect(t, members[0].tcp, "home", true)
			require.True(t, home.Ack.SessionPresent)
			pub.Publish(1, "home/now", "again")
			home.ExpectPublish("home/now", "again")
		})
	}
}

func TestDataOutlivesARestartOfAllProcesses(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 3, "-data-dir", t.TempDir())
	startAll(t, members)
	programtest.PrepareSession(t, members[1].tcp, members[2].tcp)
	for _, m := range members {
		m.Interrupt(t)
	}
	startAll(t, members)
	programtest.RequireSession(t, members[0].tcp, members[1].tcp)
}

func TestPortOfANodeInUse(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"-tcp", "-ws", "-gossip-port", "-raft-port", "-grpc-port"} {
		t.Run(flag, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			defer func() { _ = l.Close() }()
			_, port, err := net.SplitHostPort(l.Addr().String())
			require.NoError(t, err)
			m := newMembers(t, 1)[0]
			if flag == "-tcp" || flag == "-ws" {
				port = l.Addr().String()
			}
			p := shoal.Start(t, append(m.args, flag, port)...) // the last one wins
			require.Equal(t, 1, p.Exit(t))
			require.Len(t, p.Lines(), 1)
			require.Contains(t, p.Lines()[0], l.Addr().String()+" is already in use")
			require.Contains(t, p.Lines()[0], "("+flag+")")
		})
	}
}

func TestUsageOfANode(t *testing.T) {
	t.Parallel()
	p := shoal.Start(t, "-h")
	require.Equal(t, 0, p.Exit(t))
	require.Contains(t, strings.Join(p.Lines(), "\n"), "-raft-bootstrap")

	for _, tc := range []struct {
		args []string
		says string
	}{
		{[]string{"-nodename", "c01"}, "-nodename"},
		{[]string{"-gossip-port", "7947"}, "-node-name"},
		{[]string{"-node-name", "../c01"}, "-node-name"},
		{[]string{"-node-name", "."}, "-node-name"},
		{[]string{"-node-name", "c01", "-bind-ip", "localhost"}, "-bind-ip"},
		{[]string{"-node-name", "c01", "-members", "a:1,b"}, "-members"},
		{[]string{"-node-name", "c01", "-gossip-port", "70000"}, "-gossip-port"},
		{[]string{"-node-name", "c01", "-gossip-port", "60000"}, "-grpc-port"},
		{[]string{"-node-name", "c01", "-raft-port", "0"}, "-raft-port"},
		{[]string{"-node-name", "c01", "-raft-port", "7946"}, "-gossip-port and -raft-port"},
		{[]string{"-node-name", "c01", "-tcp", ":x"}, "-tcp"},
		{[]string{"-node-name", "c01", "-tcp", "", "-ws", ""}, "-tcp and -ws"},
		{[]string{"-node-name", "c01", "-raft-bootstrap", "true"}, `"true"`},
		{
			[]string{"-node-name", "c01", "-storage", "sqlite"},
			`-storage: "sqlite" is not the URL of a Redis server`,
		},
		{
			[]string{"-node-name", "c01", "-node-proxy", "here"},
			`-node-proxy: "here" is not host:port`,
		},
		{[]string{"-node-name", "c01", "-raft-expect", "0"}, "-raft-expect"},
		{
			[]string{"-node-name", "c01", "-raft-expect", "3", "-raft-bootstrap"},
			"-raft-expect and -raft-bootstrap",
		},
	} {
		p := shoal.Start(t, tc.args...)
		require.Equal(t, 2, p.Exit(t), tc.args)
		require.Contains(t, p.Lines()[0], tc.says)
	}
}

// A node that finds no cluster logs this, waits, and can be stopped.
func TestInterruptWhileWaiting(t *testing.T) {
	t.Parallel()
	m := newMembers(t, 2)[1]
	m.start(t)
	m.Await(t, "waiting for the cluster")
	m.Interrupt(t)
}

func nodeName(i int) string { return fmt.Sprintf("c%02d", i+1) }
