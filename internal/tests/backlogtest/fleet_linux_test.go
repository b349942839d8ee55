//go:build integration

package backlogtest

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

var (
	devices    = flag.Int("devices", 0, "size of the fleet; without it, TestFleet measures nothing")
	broadcasts = flag.Int("broadcasts", 1000, "number of messages of 1 kB for all devices")
	fleetDir   = flag.String("fleet-dir", "", "keeps the data of filled fleets for later runs")
)

// returning is the number of devices that return after a step.
const returning = 1000

// TestFleet measures what clients notice of the usual events in a cluster with a fleet of offline
// devices. Each is a user with access rules, and has a persistent session, two subscriptions and a
// retained status.
func TestFleet(t *testing.T) {
	if *devices == 0 {
		t.Skip("run by make fleet")
	}
	for _, s := range setups {
		if s.name != "badger" {
			t.Run(s.name, func(t *testing.T) { measureFleet(t, s) })
		}
	}
}

// accessRules are an acl_file.
const accessRules = `
pattern readwrite dev/%u/#
pattern read all/cmd
pattern readwrite bystander/#
user backend
topic write all/#
`

// fleet is a deployment with devices.
type fleet struct {
	*deployment
	bystanders *bystanders
	sent       int   // the messages that wait for each device
	samples    int   // how often devices have returned
	peak       int64 // the most memory of a node in any step, in MB
	summary    []string
}

// cost is what a step has taken.
type cost struct{ seconds, pause float64 }

// note adds a line to the summary.
func (f *fleet) note(format string, args ...any) {
	f.summary = append(f.summary, fmt.Sprintf(format, args...))
}

func measureFleet(t *testing.T, s setup) {
	t.Helper()
	kept := ""
	if *fleetDir != "" && s.name != "redis" {
		kept = filepath.Join(*fleetDir, fmt.Sprint(s.name, "-", *devices))
	}
	dirs := copyKept(t, kept)
	rules := filepath.Join(t.TempDir(), "acl")
	require.NoError(t, os.WriteFile(rules, []byte(accessRules), 0o600))
	s.args = []string{"-acl-file", rules}
	f := &fleet{deployment: deploy(t, s, dirs...)}
	f.bystanders = startBystanders(t, f.nodes)
	defer func() {
		f.note("memory at the peak: %d MB", f.peak)
		t.Logf("summary for %d devices:\n%s", *devices, strings.Join(f.summary, "\n"))
	}()
	if dirs == nil {
		f.fill()
		f.rest("after the devices have enrolled")
		f.broadcast(0, 100, 64)
		f.keep(kept)
	}
	f.restart()
	f.rest("after a restart")
	if len(f.nodes) > 1 {
		f.loseNodes()
	}
	f.broadcast(1, 1, 64)
	f.broadcast(2, 1, 64)
	f.broadcast(1, 1, 20_000)
	f.broadcast(1, *broadcasts, 1000)
	c := f.step("devices return", nil, func() { f.letReturn(f.nodes) })
	f.note("devices return and get %d messages each: %.1f s, pause %.1f s", f.sent, c.seconds, c.pause)
	f.restart()
	f.add(*devices, *devices/10)
}

func (f *fleet) rest(when string) {
	f.step("at rest", nil, func() { time.Sleep(20 * time.Second) })
	f.note("memory at rest, %s: %d MB", when, f.memory())
}

// broadcast publishes n messages of a size for all devices, one after another. Those of QoS 0 do not
// wait for the devices.
func (f *fleet) broadcast(qos packets.QoS, n, size int) {
	name := fmt.Sprintf("%d × %d bytes with QoS %d for all devices", n, size, qos)
	var slowest float64
	backend := dial(f.t, f.node(0).addr, &packets.Connect{ClientID: "backend", CleanStart: true})
	backend.c.Timeout = patience
	c := f.step(name, nil, func() {
		for range n {
			slowest = max(slowest, seconds(func() { backend.command(qos, numbered(f.sent, size)) }))
			f.sent += min(int(qos), 1)
		}
		time.Sleep(time.Second) // the bystanders notice what the nodes do afterwards
	})
	require.NoError(f.t, backend.leave())
	f.note("%s: the slowest %.3f s, pause %.1f s", name, slowest, c.pause)
}

// fill creates the devices in four parts.
func (f *fleet) fill() {
	before := f.elections()
	pause := 0.0
	for part := range 4 {
		first := *devices * part / 4
		pause = max(pause, f.add(first, *devices*(part+1)/4-first).pause)
	}
	f.note("while devices enrol: pause %.1f s, %d elections", pause, f.elections()-before)
}

// elections returns how often the first node has learned of a leader. It also counts a leader that
// the node had lost for a moment.
func (f *fleet) elections() int {
	return len(leaderLine.FindAllString(f.node(0).log.String(), -1))
}

var leaderLine = regexp.MustCompile(`found leader`)

// add creates n devices, and reports what each costs.
func (f *fleet) add(first, n int) cost {
	before := f.cpu()
	c := f.step(fmt.Sprintf("devices up to %d", first+n), nil, func() {
		eachDevice(f.t, n, func(i, try int) error {
			return enroll(f.t, f.node(i+try).addr, deviceID(first+i))
		})
	})
	f.t.Logf("    %.2f ms of CPU for each", (f.cpu()-before)*1000/float64(n))
	return c
}

// loseNodes kills a follower right after all clients were listed, and stops the leader right after
// the follower has returned. The leader returns without its data.
func (f *fleet) loseNodes() {
	lose := func(name, how string, lost *node, stop func()) {
		others := slices.DeleteFunc(slices.Clone(f.nodes), func(n *node) bool { return n == lost })
		c := f.step(name+", and devices return", []*node{lost}, func() {
			stop()
			f.letReturn(others)
		})
		f.note("%s: pause %.1f s", name, c.pause)
		c = f.step("the node returns "+how, []*node{lost}, func() {
			lost.start()
			lost.connect("ready", true).Disconnect()
		})
		f.note("the node returns %s: %.1f s, pause %.1f s", how, c.seconds, c.pause)
	}
	follower := f.node(f.leader() + 1)
	c := f.step("all clients are listed", nil, f.listClients)
	f.note("all clients are listed: %.1f s, pause %.1f s", c.seconds, c.pause)
	lose("a follower is killed", "with its data", follower, follower.kill)
	leader := f.node(f.leader())
	lose("the leader gets SIGTERM", "without its data", leader, func() {
		var err error
		took := seconds(func() { err = leader.terminate() })
		f.t.Logf("the leader has ended after %.1f s, with the error %v", took, err)
		require.NoError(f.t, os.RemoveAll(leader.dir))
	})
	f.rest("after the nodes have returned")
}

// listClients runs the shoalctl that lies beside the program.
func (f *fleet) listClients() {
	shoalctl := filepath.Join(filepath.Dir(*program), "shoalctl")
	cmd := exec.CommandContext(f.t.Context(), shoalctl, "--server", "http://"+f.node(0).http, "clients")
	cmd.Stderr = os.Stderr
	table, err := cmd.Output()
	require.NoError(f.t, err)
	require.GreaterOrEqual(f.t, bytes.Count(table, []byte("\n")), *devices)
}

// letReturn lets devices return that have not returned before. Each must find its session, with all
// messages so far.
func (f *fleet) letReturn(to []*node) {
	const calls = 8 // more than there are
	n := min(returning, *devices/calls)
	f.samples++
	eachDevice(f.t, n, func(i, try int) error {
		id := deviceID(i*(*devices/n) + f.samples)
		return resume(f.t, to[(i/2+try)%len(to)].addr, id, f.sent)
	})
}

// step reports what fn costs, and the longest wait of the bystanders on nodes that are not down.
func (f *fleet) step(name string, down []*node, fn func()) cost {
	f.t.Helper()
	began := time.Now()
	var took float64
	peak := f.peakMemory(func() { took = seconds(fn) })
	pause := f.bystanders.longestWait(began, down)
	f.t.Logf("%s: %.1f s; pause %.1f s; memory %d MB, at most %d MB", name, took, pause.Seconds(),
		f.memory(), peak)
	f.peak = max(f.peak, peak)
	return cost{took, pause.Seconds()}
}

// restart kills and starts all nodes.
func (f *fleet) restart() {
	c := f.step("all nodes restart, and devices return", f.nodes, func() {
		f.kill()
		f.start()
		f.letReturn(f.nodes)
	})
	f.note("all nodes restart, with %d messages for each device: %.1f s", f.sent, c.seconds)
	f.step("all sessions are counted", nil, func() {
		for end := time.Now().Add(patience); f.sessions() < *devices; time.Sleep(time.Second / 4) {
			require.True(f.t, time.Now().Before(end), "sessions are missing")
		}
	})
}

func (f *fleet) sessions() (sum int) {
	for _, n := range f.nodes {
		sum += f.gauge(n, "shoal_sessions")
	}
	return sum
}

// get returns the answer of a node to a request of its HTTP API.
func (f *fleet) get(n *node, path string) []byte {
	request, err := http.NewRequestWithContext(f.t.Context(), http.MethodGet,
		"http://"+n.http+path, nil)
	require.NoError(f.t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(f.t, err)
	body, err := io.ReadAll(response.Body)
	require.NoError(f.t, err)
	require.NoError(f.t, response.Body.Close())
	require.Equal(f.t, http.StatusOK, response.StatusCode, "%s", body)
	return body
}

// gauge returns a metric of a node.
func (f *fleet) gauge(n *node, name string) int {
	metrics := f.get(n, "/metrics")
	found := regexp.MustCompile(`(?m)^` + name + `(?:{.*})? (.*)$`).FindSubmatch(metrics)
	require.NotNil(f.t, found, name)
	value, err := strconv.ParseFloat(string(found[1]), 64)
	require.NoError(f.t, err)
	return int(value)
}

// leader returns the number of the leader.
func (f *fleet) leader() int {
	for i, n := range f.nodes {
		if f.gauge(n, "shoal_cluster_is_leader") == 1 {
			return i
		}
	}
	require.Fail(f.t, "no node is the leader")
	return 0
}

// keep copies the data of the nodes to dir, unless that is "". The nodes restart for it.
func (f *fleet) keep(dir string) {
	if dir == "" {
		return
	}
	f.kill()
	partial := dir + ".partial"
	require.NoError(f.t, os.RemoveAll(partial))
	for i, n := range f.nodes {
		require.NoError(f.t, os.CopyFS(filepath.Join(partial, strconv.Itoa(i)), os.DirFS(n.dir)))
	}
	require.NoError(f.t, os.Rename(partial, dir))
	f.start()
}

// copyKept returns copies of the directories that keep has written, or nil if there are none.
func copyKept(t *testing.T, dir string) (copies []string) {
	t.Helper()
	entries, _ := os.ReadDir(dir) // it may not exist
	for _, e := range entries {
		to := t.TempDir()
		require.NoError(t, os.CopyFS(to, os.DirFS(filepath.Join(dir, e.Name()))))
		copies = append(copies, to)
	}
	return copies
}
