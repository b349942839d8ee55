//go:build integration

package backlogtest

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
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
	f := &fleet{deployment: deploy(t, s, dirs...)}
	f.bystanders = startBystanders(t, f.nodes)
	defer func() {
		f.note("memory at the peak: %d MB", f.peak)
		t.Logf("summary for %d devices:\n%s", *devices, strings.Join(f.summary, "\n"))
	}()
	if dirs == nil {
		f.fill()
		f.rest("after the devices have enrolled")
		f.keep(kept)
	}
	f.restart(0)
	f.rest("after a restart")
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

func (f *fleet) rest(when string) {
	f.step("at rest", nil, func() { time.Sleep(20 * time.Second) })
	f.note("memory at rest, %s: %d MB", when, f.memory())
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
			f.letReturn(others, 0)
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

// listClients reads all pages of the list of clients, as "shoalctl clients" does.
func (f *fleet) listClients() {
	listed := 0
	for cursor := ""; ; {
		var page adminapi.Page[struct{}]
		body := f.get(f.node(0), "/api/v2/clients?limit=1000&cursor="+url.QueryEscape(cursor))
		require.NoError(f.t, json.Unmarshal(body, &page))
		require.Empty(f.t, page.Unanswered)
		listed += len(page.Items)
		cursor = page.Next
		if cursor == "" {
			break
		}
	}
	require.GreaterOrEqual(f.t, listed, *devices)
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

// restart kills and starts all nodes. So many messages wait for each device.
func (f *fleet) restart(messages int) {
	c := f.step("all nodes restart, and devices return", f.nodes, func() {
		f.kill()
		f.start()
		f.letReturn(f.nodes, messages)
	})
	f.note("all nodes restart, with %d messages for each device: %.1f s", messages, c.seconds)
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
