//go:build integration

package compattest_test

import (
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest/nemesis"
	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

var upgrade = flag.Bool("upgrade", false, "run the tests of upgrades, which need the git history")

// TestUpgrade starts three processes of the latest release, and replaces them one by one with this
// version. The first one goes back to the release once, which is possible until the last one is
// upgraded and the format level rises. The clients of package nemesis work all the time, and their
// history must keep the guarantees.
func TestUpgrade(t *testing.T) {
	releases := compattest.Releases()
	released, current := buildRelease(t, releases[len(releases)-1]), build(t, "../../..")
	t.Run("log", func(t *testing.T) { roll(t, released, current) })
	// A node that returns is behind the leader's log, and gets a snapshot of the other version.
	t.Run("snapshots", func(t *testing.T) {
		roll(t, released, current, "-raft-snapshot-bytes", "32768")
	})
	t.Run("Redis", func(t *testing.T) {
		roll(t, released, current, "-storage", "redis://"+testservers.Redis(t).Addr())
	})
	t.Run("replicas", func(t *testing.T) {
		roll(t, released, current, "-disposable", "-storage", "redis://"+testservers.Redis(t).Addr())
	})
}

// TestUpgradeFromAnOlderRelease is for users who skip a release. Their nodes cannot run beside
// this version, and need a complete stop.
func TestUpgradeFromAnOlderRelease(t *testing.T) {
	releases := compattest.Releases()
	older, current := buildRelease(t, releases[len(releases)-2]), build(t, "../../..")
	run := func(t *testing.T, flags ...string) {
		t.Helper()
		c := startProcesses(t, older, flags)
		c.queue(t, "a")
		c.Stop(0)
		c.nodes[0].start(t, current)
		c.awaitLog(0, "stop all nodes and start them with this release")
		require.False(t, c.isReady(0))
		c.queue(t, "b") // the old nodes go on without it
		c.replaceAll(current)
		c.requireQueued(t, "a")
		c.requireQueued(t, "b")
	}
	t.Run("log", func(t *testing.T) { run(t) })
	t.Run("snapshots", func(t *testing.T) { run(t, "-raft-snapshot-bytes", "32768") })
	t.Run("Redis", func(t *testing.T) {
		run(t, "-storage", "redis://"+testservers.Redis(t).Addr())
	})
}

func roll(t *testing.T, released, current string, flags ...string) {
	t.Helper()
	c := startProcesses(t, released, flags)
	c.next = []string{current, current, released, current, current, current}
	h := nemesis.RunOn(t, c, upgradeSchedule())
	require.Empty(t, c.next, "not all processes were replaced")
	nemesis.Verify(t, h, t.Name(), history.Options{})
}

// rollStep restarts a node with a program.
type rollStep struct {
	node    int
	program string
}

// rollSteps returns a rolling upgrade in which the first node goes back to the release once.
func rollSteps(released, current string) []rollStep {
	return []rollStep{{0, current}, {1, current}, {0, released}, {0, current}, {2, current}, {1, current}}
}

// checkoutRelease returns the source tree of a release. It skips the test without the flag -upgrade.
func checkoutRelease(t *testing.T, commit string) (tree string) {
	t.Helper()
	if !*upgrade {
		t.Skip("make upgrade runs it")
	}
	tree = t.TempDir()
	require.NoError(t, compattest.Checkout(t.Context(), "../../..", commit, tree))
	return tree
}

func buildRelease(t *testing.T, commit string) (program string) {
	t.Helper()
	return build(t, checkoutRelease(t, commit))
}

// build builds the server of a source tree. In the first releases, that was an example.
func build(t *testing.T, tree string) (program string) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(tree, "cmd", "shoal")); err != nil {
		return buildFrom(t, tree, "./examples/cluster")
	}
	return buildFrom(t, tree, "./cmd/shoal")
}

// buildFrom builds a package or a file with the version of Shoal that is in tree.
func buildFrom(t *testing.T, tree, source string) (program string) {
	t.Helper()
	program = filepath.Join(t.TempDir(), "cluster")
	_, err := compattest.Run(t.Context(), tree, "go", "build", "-trimpath", "-o", program, source)
	require.NoError(t, err)
	return program
}

// upgradeSchedule returns options whose schedule stops the nodes in the order that TestUpgrade
// needs. A schedule follows from its seed alone, so it searches for the first seed that has it.
func upgradeSchedule() nemesis.Options {
	o := nemesis.Options{Kinds: []nemesis.Kind{nemesis.Stop}, Lasts: 25 * time.Second, Hurry: true}
	for ; ; o.Seed++ {
		var stopped []int
		for _, step := range nemesis.NewSchedule(o.Seed, 3, o.Kinds, o.Lasts) {
			stopped = append(stopped, step.Nodes[0])
		}
		if slices.Equal(stopped, []int{0, 1, 0, 0, 1, 2}) {
			return o
		}
	}
}

// processes is a nemesis.Target whose nodes start with another program after each stop.
type processes struct {
	nemesis.Target // nil: nemesis.Stop needs no other methods than those below

	t     *testing.T
	nodes []*process
	next  []string // the programs for the next starts
}

type process struct {
	name, mqtt, http string
	args             []string
	log              *os.File
	cmd              *exec.Cmd // nil while it is stopped
}

func startProcesses(t *testing.T, program string, flags []string) *processes {
	t.Helper()
	c := launchProcesses(t, program, flags)
	for i := range c.nodes {
		c.AwaitServing(i)
	}
	return c
}

func launchProcesses(t *testing.T, program string, flags []string) *processes {
	t.Helper()
	c := &processes{t: t}
	dir := t.TempDir()
	ports := testports.Reserve(t, 15)
	port := func(node, n int) string { return strconv.Itoa(ports[5*node+n]) }
	address := func(node, n int) string { return net.JoinHostPort("127.0.0.1", port(node, n)) }
	members := strings.Join([]string{address(0, 2), address(1, 2), address(2, 2)}, ",")
	for i := range 3 {
		p := &process{name: fmt.Sprint("c0", i+1), mqtt: address(i, 0), http: address(i, 1)}
		p.args = append([]string{"-tcp", p.mqtt, "-ws", ""}, flags...)
		if !slices.Contains(flags, "-disposable") { // a replica chooses its name and its ports
			p.args = append(p.args,
				"-node-name", p.name, "-data-dir", dir, "-raft-expect", "3", "-members", members,
				"-gossip-port", port(i, 2), "-raft-port", port(i, 3), "-grpc-port", port(i, 4))
		}
		var err error
		p.log, err = os.Create(filepath.Join(dir, p.name+".log"))
		require.NoError(t, err)
		t.Cleanup(func() { p.close(t) })
		p.start(t, program)
		c.nodes = append(c.nodes, p)
	}
	return c
}

// withoutHTTP is the program of the first release, which has no flag -http.
var withoutHTTP string

func (p *process) start(t *testing.T, program string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, p.args...)
	if program != withoutHTTP {
		cmd.Args = append(cmd.Args, "-http", p.http)
	}
	cmd.Stderr = p.log
	require.NoError(t, cmd.Start())
	p.cmd = cmd
}

func (p *process) close(t *testing.T) {
	t.Helper()
	if p.cmd != nil {
		_ = p.cmd.Wait() // the end of the test's context has killed it
	}
	require.NoError(t, p.log.Close())
	if t.Failed() {
		log, err := os.ReadFile(p.log.Name())
		require.NoError(t, err)
		t.Logf("%s wrote:\n%s", p.name, log)
	}
}

func (c *processes) Nodes() int { return len(c.nodes) }

func (c *processes) Name(node int) string { return c.nodes[node].name }

func (c *processes) Heal() {}

func (c *processes) DialContext(ctx context.Context, node int) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", c.nodes[node].mqtt)
}

func (c *processes) Stop(node int) {
	p := c.nodes[node]
	require.NoError(c.t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.NoError(c.t, p.cmd.Wait(), "the exit status of %s", p.name)
	p.cmd = nil
}

func (c *processes) StartAgain(node int) {
	c.nodes[node].start(c.t, c.next[0])
	c.next = c.next[1:]
}

// AwaitServing waits for /readyz, as an operator does before the next node.
func (c *processes) AwaitServing(node int) {
	require.Eventually(c.t, func() bool { return c.isReady(node) }, timelimit.Of(time.Minute), 20*time.Millisecond,
		"%s is not ready", c.Name(node))
}

func (c *processes) isReady(node int) bool {
	p := c.nodes[node]
	req, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet,
		"http://"+p.http+"/readyz", nil)
	if err != nil {
		return false
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}
