//go:build integration

package backlogtest

import (
	"bytes"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

var program = flag.String("program", "", "path of cmd/shoal; without it, nothing is measured")

// setup is a number of nodes and their store.
type setup struct {
	name       string
	nodes      int
	storageWay string
	args       []string // further flags of each node
}

var setups = []setup{
	{"disk", 1, "1", nil}, {"badger", 1, "2", nil}, {"cluster", 3, "1", nil}, {"redis", 3, "3", nil},
}

// eachSetup runs a measurement for each setup.
func eachSetup(t *testing.T, measure func(t *testing.T, d *deployment)) {
	t.Helper()
	if *program == "" {
		t.Skip("run by make backlog")
	}
	for _, s := range setups {
		t.Run(s.name, func(t *testing.T) { measure(t, deploy(t, s)) })
	}
}

// deployment is a broker or a cluster.
type deployment struct {
	t     *testing.T
	nodes []*node
	redis *testservers.Server // nil without
}

// node is a process of the program.
type node struct {
	t         *testing.T
	dir, addr string
	http      string
	args      []string
	cmd       *exec.Cmd
	pid       atomic.Int64 // that of cmd, for other goroutines
	log       output       // of all its runs
}

// output is what a process has written.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(b)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// deploy starts a setup. The first nodes have their data in dirs.
func deploy(t *testing.T, s setup, dirs ...string) *deployment {
	t.Helper()
	d := &deployment{t: t}
	store := []string{"-storage-way", s.storageWay}
	if s.storageWay == "3" {
		d.redis = testservers.Redis(t, "--save", "", "--appendfsync", "no")
		store = []string{"-storage", "redis://" + d.redis.Addr()}
	}
	ports := programtest.FreePorts(t, 5*s.nodes)
	for i := range s.nodes {
		port := func(n int) string { return strconv.Itoa(ports[5*i+n]) }
		n := &node{t: t, dir: t.TempDir(), addr: "127.0.0.1:" + port(0)}
		if i < len(dirs) {
			n.dir = dirs[i]
		}
		n.http = "127.0.0.1:" + port(4)
		n.args = []string{"-tcp", n.addr, "-ws", "", "-http", n.http, "-data-dir", n.dir}
		n.args = append(n.args, store...)
		n.args = append(n.args, s.args...)
		if s.nodes > 1 {
			n.args = append(n.args, "-node-name", fmt.Sprint("c0", i+1), "-gossip-port", port(1),
				"-raft-port", port(2), "-grpc-port", port(3), "-raft-expect", strconv.Itoa(s.nodes),
				"-members", fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d", ports[1], ports[6]))
		}
		d.nodes = append(d.nodes, n)
		t.Cleanup(func() {
			n.kill()
			if t.Failed() {
				t.Logf("log of node %d:\n%s", i, &n.log)
			}
		})
	}
	d.start()
	return d
}

func (d *deployment) start() {
	for _, n := range d.nodes {
		n.start()
	}
	for _, n := range d.nodes {
		n.connect("ready", true).Disconnect()
	}
}

func (d *deployment) kill() {
	for _, n := range d.nodes {
		n.kill()
	}
}

// node returns the nodes in turn.
func (d *deployment) node(i int) *node { return d.nodes[i%len(d.nodes)] }

func (n *node) start() {
	n.cmd = exec.CommandContext(n.t.Context(), *program, n.args...)
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // if the test is killed
	n.cmd.Stdout, n.cmd.Stderr = &n.log, &n.log
	require.NoError(n.t, n.cmd.Start())
	n.pid.Store(int64(n.cmd.Process.Pid))
}

func (n *node) kill() {
	_ = n.cmd.Process.Kill() // it may have ended already
	_ = n.cmd.Wait()
}

// terminate stops the node with SIGTERM, and waits for its end.
func (n *node) terminate() error {
	require.NoError(n.t, n.cmd.Process.Signal(syscall.SIGTERM))
	return n.cmd.Wait()
}

const patience = 5 * time.Minute

// connect connects a client as soon as the node serves.
func (n *node) connect(id string, clean bool) *mqtttest.Client {
	return n.connectWith(&packets.Connect{ProtocolVersion: packets.V311, ClientID: id, CleanStart: clean})
}

func (n *node) connectWith(p *packets.Connect) *mqtttest.Client {
	for end := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) {
		require.True(n.t, time.Now().Before(end), "%s does not serve", n.addr)
		conn, err := new(net.Dialer).DialContext(n.t.Context(), "tcp", n.addr)
		if err != nil {
			continue
		}
		c := mqtttest.New(n.t, conn, p.ProtocolVersion)
		c.Timeout = patience
		connect, err := packets.Append(nil, p, p.ProtocolVersion)
		require.NoError(n.t, err)
		_ = c.TrySend(connect) // a node that is starting may close the connection
		first, _ := c.TryNext()
		if ack, ok := first.(*packets.ConnAck); ok && !ack.ReasonCode.IsError() {
			return c
		}
		c.Close()
	}
}

var anonymous = regexp.MustCompile(`RssAnon:\s*(\d+) kB`)

// memory returns the anonymous resident memory of the largest node, in MB.
func (d *deployment) memory() (most int64) {
	for _, n := range d.nodes {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.pid.Load()))
		if found := anonymous.FindSubmatch(status); found != nil { // otherwise it was killed
			kB, _ := strconv.ParseInt(string(found[1]), 10, 64) // digits only
			most = max(most, kB*1024/1e6)
		}
	}
	return most
}

// cpu returns the seconds of CPU that all nodes have used since their start.
func (d *deployment) cpu() (sum float64) {
	const userTime, ticksPerSecond = 11, 100
	for _, n := range d.nodes {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.cmd.Process.Pid))
		require.NoError(d.t, err)
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
		for _, field := range fields[userTime : userTime+2] { // and system time
			ticks, err := strconv.ParseFloat(field, 64)
			require.NoError(d.t, err)
			sum += ticks / ticksPerSecond
		}
	}
	return sum
}

// peakMemory returns the greatest value of memory while fn runs.
func (d *deployment) peakMemory(fn func()) (peak int64) {
	done := make(chan struct{})
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for tick := time.Tick(100 * time.Millisecond); ; {
			peak = max(peak, d.memory())
			select {
			case <-tick:
			case <-done:
				return
			}
		}
	})
	func() {
		defer close(done) // also if fn fails the test
		fn()
	}()
	sampler.Wait()
	return peak
}

// space is the size of the files of the largest node, and the memory of Redis, in MB.
type space struct{ disk, redis int64 }

func (s space) total() int64 { return s.disk + s.redis }

func (s space) String() string {
	if s.redis == 0 {
		return fmt.Sprintf("%d MB on disk", s.disk)
	}
	return fmt.Sprintf("%d MB on disk, %d MB in Redis", s.disk, s.redis)
}

func (d *deployment) stored() space {
	var most int64
	for _, n := range d.nodes {
		var disk int64
		_ = filepath.Walk(n.dir, func(_ string, info fs.FileInfo, err error) error {
			if err == nil { // otherwise the file has just been deleted
				disk += info.Sys().(*syscall.Stat_t).Blocks * 512
			}
			return nil
		})
		most = max(most, disk)
	}
	if d.redis == nil {
		return space{disk: most / 1e6}
	}
	var used int64
	_, value, _ := strings.Cut(d.redis.RedisInfo("memory"), "used_memory:")
	_, err := fmt.Sscan(value, &used)
	require.NoError(d.t, err)
	return space{most / 1e6, used / 1e6}
}

func (d *deployment) report(format string, args ...any) {
	d.t.Helper()
	d.t.Logf("%s: %d MB of memory, %s", fmt.Sprintf(format, args...), d.memory(), d.stored())
}

func seconds(fn func()) float64 {
	began := time.Now()
	fn()
	return time.Since(began).Seconds()
}
