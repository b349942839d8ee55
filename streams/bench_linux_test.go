package streams_test

import (
	"bufio"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/internal/testkit/wire"
)

var program = flag.String("program", "", "the server shoal, for BenchmarkStoredReading")

// The load of BenchmarkStoredReading is 1,000 readings a second, each with an acknowledgement.
const (
	devices      = 1500
	readingEvery = 1500 * time.Millisecond
	readingBytes = 200
	readingsEach = 4
)

// BenchmarkStoredReading measures the CPU of all servers for a reading that is stored: in a stream,
// for an absent persistent session, and in JetStream with a file store and as many copies.
// JetStream gets its own protocol, once with its default and once with a sync for each write. It
// needs -program, and nats-server in PATH.
func BenchmarkStoredReading(b *testing.B) {
	if _, err := exec.LookPath("nats-server"); err != nil || *program == "" {
		b.Skip("it needs -program, and nats-server in PATH")
	}
	for _, nodes := range []int{1, 3} {
		b.Run(fmt.Sprint("nodes=", nodes), func(b *testing.B) {
			costs := make(map[string][]float64)
			for b.Loop() {
				for name, start := range map[string]func(*servers) func(int) func(){
					"stream":         func(s *servers) func(int) func() { return s.startShoal(true) },
					"session":        func(s *servers) func(int) func() { return s.startShoal(false) },
					"jetstream":      func(s *servers) func(int) func() { return s.startNATS(`"2m"`) },
					"jetstream-sync": func(s *servers) func(int) func() { return s.startNATS("always") },
				} {
					s := &servers{b: b, nodes: nodes, dir: b.TempDir()}
					costs[name] = append(costs[name], s.measure(start(s)))
					s.stop()
				}
			}
			for name, list := range costs {
				b.ReportMetric(median(list), "µs-"+name)
			}
		})
	}
}

// servers are the processes of one run.
type servers struct {
	b         *testing.B
	nodes     int
	dir       string
	processes []*exec.Cmd
	conns     []net.Conn
}

// port returns the number of one of the ports of a node.
func port(node, number int) string { return strconv.Itoa(23000 + 10*node + number) }

func address(node, number int) string { return "127.0.0.1:" + port(node, number) }

// start starts a server with a file of settings, and returns when it listens for clients.
func (s *servers) start(node int, settings string, args ...string) {
	file := filepath.Join(s.dir, fmt.Sprint("settings", node))
	require.NoError(s.b, os.WriteFile(file, []byte(settings), 0o600))
	cmd := exec.CommandContext(s.b.Context(), args[0], append(args[1:], file)...)
	require.NoError(s.b, cmd.Start())
	s.processes = append(s.processes, cmd)
	require.Eventually(s.b, func() bool {
		conn, err := new(net.Dialer).DialContext(s.b.Context(), "tcp", address(node, 0))
		return err == nil && conn.Close() == nil
	}, timelimit.Of(time.Minute), 20*time.Millisecond)
}

func (s *servers) stop() {
	for _, cmd := range s.processes {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	for _, conn := range s.conns {
		_ = conn.Close()
	}
}

// startShoal returns the function that connects a device. That returns the one that publishes.
func (s *servers) startShoal(withStream bool) func(device int) func() {
	settings := "{}"
	if withStream {
		settings = "streams: {readings: {filters: ['devices/#']}}"
	}
	for node := range s.nodes {
		args := []string{
			*program, "-data-dir", filepath.Join(s.dir, fmt.Sprint(node)), "-tcp", address(node, 0),
			"-ws", "", "-http", "",
		}
		if s.nodes > 1 {
			args = append(args, "-node-name", fmt.Sprint("n", node), "-gossip-port", port(node, 1),
				"-raft-port", port(node, 2), "-grpc-port", port(node, 3),
				[]string{"-raft-bootstrap", "-members=" + address(0, 1)}[min(node, 1)])
		}
		s.start(node, settings, append(args, "-conf")...)
	}
	if !withStream {
		c := dialFast(s.b, address(0, 0), "absent", true)
		c.subscribe("devices/#")
		c.close()
	}
	return func(device int) func() {
		c := dialFast(s.b, address(device%s.nodes, 0), fmt.Sprint("device", device), false)
		s.conns = append(s.conns, c.conn)
		return func() {
			c.out = wire.AppendPublish(c.out, wire.V4, fmt.Sprint("devices/", device), 1, false, 1,
				make([]byte, readingBytes))
			c.next()
		}
	}
}

func (s *servers) startNATS(syncInterval string) func(device int) func() {
	for node := range s.nodes {
		settings := fmt.Sprintf("server_name: n%d\nlisten: %q\njetstream {store_dir: %q, sync_interval: %s}\n",
			node, address(node, 0), filepath.Join(s.dir, fmt.Sprint(node)), syncInterval)
		if s.nodes > 1 {
			settings += fmt.Sprintf("cluster {name: c, listen: %q, routes: [\"nats://%s\", \"nats://%s\"]}",
				address(node, 1), address((node+1)%3, 1), address((node+2)%3, 1))
		}
		s.start(node, settings, "nats-server", "-c")
	}
	create := fmt.Sprintf(`{"name":"readings","subjects":["devices.>"],"storage":"file","num_replicas":%d}`,
		s.nodes)
	require.Eventually(s.b, func() bool {
		return strings.Contains(s.dialNATS(0, "admin")("$JS.API.STREAM.CREATE.readings", create), `"created"`)
	}, timelimit.Of(time.Minute), 100*time.Millisecond)
	return func(device int) func() {
		request := s.dialNATS(device%s.nodes, fmt.Sprint("inbox", device))
		return func() {
			answer := request(fmt.Sprint("devices.", device), strings.Repeat("x", readingBytes))
			if !strings.Contains(answer, `"seq"`) || strings.Contains(answer, "error") {
				s.b.Errorf("JetStream has answered %q", answer)
			}
		}
	}
}

// dialNATS returns a function that sends a request, and returns the answer or "".
func (s *servers) dialNATS(node int, inbox string) func(subject, payload string) string {
	conn, err := new(net.Dialer).DialContext(s.b.Context(), "tcp", address(node, 0))
	require.NoError(s.b, err)
	s.conns = append(s.conns, conn)
	_, _ = fmt.Fprintf(conn, "CONNECT {\"verbose\":false}\r\nSUB %s 1\r\n", inbox)
	lines := bufio.NewScanner(conn)
	return func(subject, payload string) string {
		_ = conn.SetDeadline(time.Now().Add(3 * time.Second))
		_, _ = fmt.Fprintf(conn, "PUB %s %s %d\r\n%s\r\n", subject, inbox, len(payload), payload)
		for lines.Scan() {
			if lines.Text() == "PING" {
				_, _ = fmt.Fprint(conn, "PONG\r\n")
			} else if strings.HasPrefix(lines.Text(), "MSG ") && lines.Scan() {
				return lines.Text()
			}
		}
		return ""
	}
}

// measure returns the microseconds of CPU for a reading.
func (s *servers) measure(connect func(device int) func()) float64 {
	var all []func()
	for device := range devices {
		all = append(all, connect(device))
	}
	time.Sleep(3 * time.Second)
	before, began := s.cpu(), time.Now()
	var wg sync.WaitGroup
	for device, publish := range all {
		wg.Go(func() {
			for i := range readingsEach {
				time.Sleep(time.Until(began.Add(readingEvery * time.Duration(i*devices+device) / devices)))
				publish()
			}
		})
	}
	wg.Wait()
	return float64((s.cpu() - before).Microseconds()) / (devices * readingsEach)
}

// cpu returns the processor time of the servers so far.
func (s *servers) cpu() (sum time.Duration) {
	const tick = 10 * time.Millisecond
	for _, cmd := range s.processes {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", cmd.Process.Pid))
		require.NoError(s.b, err)
		for _, field := range strings.Fields(string(stat))[13:15] { // in user space and in the kernel
			ticks, _ := strconv.Atoi(field)
			sum += time.Duration(ticks) * tick
		}
	}
	return sum
}
