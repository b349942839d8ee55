//go:build integration

package backlogtest

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

var (
	devices    = flag.Int("devices", 0, "size of the fleet; without it, TestFleet measures nothing")
	broadcasts = flag.Int("broadcasts", 12, "number of messages for all devices, at least 2")
	fleetDir   = flag.String("fleet-dir", "", "keeps the data of filled fleets for later runs")
)

// returning is the number of devices that return after a step.
const returning = 1000

// TestFleet measures what clients notice of the usual events in a cluster with a fleet of absent
// devices. Each has a persistent session, two subscriptions and a retained status.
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

// fleet is a deployment with devices.
type fleet struct {
	*deployment
	bystanders *bystanders
	samples    int // how often devices have returned
}

func measureFleet(t *testing.T, s setup) {
	t.Helper()
	kept := ""
	if *fleetDir != "" && s.name != "redis" {
		kept = filepath.Join(*fleetDir, fmt.Sprint(s.name, "-", *devices))
	}
	dirs := copyKept(t, kept)
	f := &fleet{deployment: deploy(t, s, dirs...)}
	f.bystanders = startBystanders(t, f.nodes)
	if dirs == nil {
		f.fill()
		f.keep(kept)
	}
	f.restart(0)
	f.step("at rest", nil, func() { time.Sleep(20 * time.Second) })
	if len(f.nodes) > 1 {
		f.loseNodes()
	}
	f.broadcast(1, command)
	f.broadcast(*broadcasts-2, command)
	f.broadcast(1, strings.Repeat("x", 20_000))
	f.step("devices return", nil, func() { f.letReturn(f.nodes, *broadcasts) })
	f.restart(*broadcasts)
	f.add(*devices, *devices/10)
}

const command = `{"install":"2.0.1","from":"https://example.com/images/2.0.1"}`

// broadcast publishes n messages for all devices, and only then waits for their PUBACKs.
func (f *fleet) broadcast(n int, payload string) {
	f.step(fmt.Sprintf("%d × %d bytes for all devices", n, len(payload)), nil, func() {
		backend := f.node(0).connect("backend", true)
		for i := range uint16(n) {
			backend.Send(&packets.Publish{TopicName: "all/cmd", QoS: 1, PacketID: i + 1, Payload: []byte(payload)})
		}
		for range n {
			mqtttest.Expect[*packets.PubAck](backend)
		}
		backend.Disconnect()
	})
}

// fill creates the devices in four parts.
func (f *fleet) fill() {
	for part := range 4 {
		first := *devices * part / 4
		f.add(first, *devices*(part+1)/4-first)
	}
}

// add creates n devices, and reports what each costs.
func (f *fleet) add(first, n int) {
	before := f.cpu()
	f.step(fmt.Sprintf("devices up to %d", first+n), nil, func() {
		eachDevice(f.t, n, func(i, try int) error {
			return enroll(f.t, f.node(i+try).addr, deviceID(first+i))
		})
	})
	f.t.Logf("    %.2f ms of CPU for each", (f.cpu()-before)*1000/float64(n))
}

// loseNodes kills a follower, and stops the leader right after that has returned. The leader
// returns without its data.
func (f *fleet) loseNodes() {
	lose := func(name string, lost *node, stop func()) {
		others := slices.DeleteFunc(slices.Clone(f.nodes), func(n *node) bool { return n == lost })
		f.step(name+", and devices return", []*node{lost}, func() {
			stop()
			f.letReturn(others, 0)
		})
		f.step("the node returns", []*node{lost}, func() {
			lost.start()
			lost.connect("ready", true).Disconnect()
		})
	}
	follower := f.node(f.leader() + 1)
	lose("a follower is killed", follower, follower.kill)
	leader := f.node(f.leader())
	lose("the leader is stopped and loses its data", leader, func() {
		require.NoError(f.t, leader.cmd.Process.Signal(syscall.SIGTERM))
		var err error
		took := seconds(func() { err = leader.cmd.Wait() })
		f.t.Logf("the leader has ended after %.1f s, with the error %v", took, err)
		require.NoError(f.t, os.RemoveAll(leader.dir))
	})
	f.step("afterwards", nil, func() { time.Sleep(20 * time.Second) })
}

// letReturn lets devices return that have not returned before. Each must find its session, with so
// many messages.
func (f *fleet) letReturn(to []*node, messages int) {
	const calls = 8 // more than there are
	n := min(returning, *devices/calls)
	f.samples++
	eachDevice(f.t, n, func(i, try int) error {
		id := deviceID(i*(*devices/n) + f.samples)
		return resume(f.t, to[(i/2+try)%len(to)].addr, id, messages)
	})
}

// step reports what fn costs, and the longest wait of the bystanders on nodes that are not down.
func (f *fleet) step(name string, down []*node, fn func()) {
	f.t.Helper()
	began := time.Now()
	var took float64
	peak := f.peakMemory(func() { took = seconds(fn) })
	pause := f.bystanders.longestWait(began, down)
	f.t.Logf("%s: %.1f s; pause %.1f s; memory %d MB, at most %d MB", name, took, pause.Seconds(),
		f.memory(), peak)
}

// restart kills and starts all nodes. So many messages wait for each device.
func (f *fleet) restart(messages int) {
	f.step("all nodes restart, and devices return", f.nodes, func() {
		f.kill()
		f.start()
		f.letReturn(f.nodes, messages)
	})
	f.step("the other sessions are restored", nil, func() {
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

// gauge returns a metric of a node.
func (f *fleet) gauge(n *node, name string) int {
	request, err := http.NewRequestWithContext(f.t.Context(), http.MethodGet,
		"http://"+n.http+"/metrics", nil)
	require.NoError(f.t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(f.t, err)
	metrics, err := io.ReadAll(response.Body)
	require.NoError(f.t, err)
	require.NoError(f.t, response.Body.Close())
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
