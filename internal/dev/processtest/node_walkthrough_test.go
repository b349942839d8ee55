//go:build integration

package processtest

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// await waits until a condition holds.
func await(t *testing.T, what func() bool) {
	t.Helper()
	require.Eventually(t, what, timelimit.Of(30*time.Second), 20*time.Millisecond)
}

// exchange sends a message from a client of one node to a client of another, and moves a persistent
// session. Each pair of nodes uses another session, because Paho's Disconnect does not wait for the
// acknowledgement of the last message, which would otherwise be delivered again.
func exchange(t *testing.T, from, to int) {
	t.Helper()
	walker := fmt.Sprintf("walker-%d-%d", from, to)
	sub := programtest.Connect(t, to, walker, true)
	sub.Subscribe(1, "walk/#")
	pub := programtest.Connect(t, from, "talker", false)
	pub.Publish(1, "walk/on", "hello")
	sub.ExpectPublish("walk/on", "hello")
	sub.Disconnect()
	pub.Publish(1, "walk/later", "kept")
	moved := programtest.Connect(t, from, walker, true)
	require.True(t, moved.Ack.SessionPresent)
	m := moved.NextPublish()
	if m.TopicName == "walk/on" { // sub was closed before it had acknowledged the message
		require.True(t, m.Dup)
		m = moved.NextPublish()
	}
	require.Equal(t, "walk/later kept", m.TopicName+" "+string(m.Payload))
	moved.Disconnect()
	pub.Disconnect()
}

// The commands of comqtt's README work as docs/migrating.md shows them, with other ports: three
// nodes on one machine, and a fourth one that is added later. The first node logs the lines on that
// page.
func TestWalkThroughByFlags(t *testing.T) {
	t.Parallel()
	for name, more := range map[string]func(t *testing.T) []string{
		"embedded": func(*testing.T) []string { return nil },
		"redis": func(t *testing.T) []string {
			return []string{"--storage-way=3", "--redis=" + testservers.Redis(t).Addr()}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ports := newPorts(t)
			port := func(printed int) int { return ports.of[printed] }
			flags := append(more(t), "--data-dir="+t.TempDir())
			var running []*programtest.Process
			start := func(command string) {
				p := shoal.Start(t, append(ports.command(command), flags...)...)
				p.Await(t, started)
				running = append(running, p)
			}
			commands := commandsOfGuide(t)
			for _, command := range commands[:3] {
				start(command)
			}
			first := running[0]
			first.Await(t, "node joined node=c03")
			running[2].Await(t, "no info listener, because another program uses its address")
			exchange(t, port(1883), port(1887))
			exchange(t, port(1885), port(1883))

			start(commands[3])
			for _, line := range outputOfGuide(t) {
				if name == "redis" && strings.Contains(line, "storage where") {
					continue
				}
				first.Await(t, ports.replace(line))
			}
			exchange(t, port(1889), port(1885))
			requireNodes(t, port(8080), port(1881))
			for _, r := range running {
				r.Interrupt(t)
			}
			t.Logf("the first node:\n%s", strings.Join(first.Lines(), "\n"))
		})
	}
}

// requireNodes requests the nodes and their statistics through comqtt's API.
func requireNodes(t *testing.T, infoPort, otherInfo int) {
	t.Helper()
	get := func(path string, into any) {
		a, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d%s", infoPort, path))
		require.NoError(t, err)
		defer func() { _ = a.Body.Close() }()
		require.NoError(t, json.NewDecoder(a.Body).Decode(into))
	}
	var nodes []struct {
		Name, Addr string
		Port       int
		Tags       map[string]string
	}
	get("/api/v1/cluster/nodes", &nodes)
	require.Len(t, nodes, 4)
	require.Equal(t, "c01", nodes[0].Name)
	require.Equal(t, "127.0.0.1", nodes[0].Addr)
	require.Equal(t, strconv.Itoa(infoPort), nodes[0].Tags["http-port"])
	require.NotZero(t, nodes[0].Port)
	require.Regexp(t, `^\d+$`, nodes[0].Tags["raft-port"])
	var told []struct{ URL, Data, Err string }
	get("/api/v1/cluster/stat/overall", &told)
	require.Len(t, told, 4)
	require.Contains(t, told[1].URL, strconv.Itoa(otherInfo))
	for i := range told { // also the third, which has no info listener
		require.Empty(t, told[i].Err)
		require.Contains(t, told[i].Data, `"clients_total"`)
	}
}

// copyComqttFiles returns a directory with comqtt's files, in which ports and servers are replaced by
// free ones.
func copyComqttFiles(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(filepath.Join(dir, "config"),
		os.DirFS("../../../internal/server/config/testdata/comqtt")))
	return dir
}

// comqtt's configuration files work without changes: node1.yml to node3.yml, and those for
// containers, which bind to 0.0.0.0 and need the variables of the manual. The environment sets
// ports and addresses.
func TestWalkThroughByFiles(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	for name, files := range map[string][3]string{
		"nodes":      {"node1.yml", "node2.yml", "node3.yml"},
		"containers": {"docker-n1.yml", "docker-n2.yml", "docker-n3.yml"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := copyComqttFiles(t)
			redis := testservers.Redis(t)
			p := programtest.FreePorts(t, 18)
			members := fmt.Sprintf("127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d", p[0], p[6], p[12])
			secret := clusterapi.NewSecret()
			var running []*programtest.Process
			for i, file := range files {
				n := p[6*i:]
				env := []string{
					"SHOAL_CLUSTER_MEMBERS=" + members, "SHOAL_REDIS_OPTIONS_ADDR=" + redis.Addr(),
					"SHOAL_CLUSTER_RAFT_DIR=" + filepath.Join(dir, "data", strconv.Itoa(i)),
					fmt.Sprint("SHOAL_CLUSTER_BIND_PORT=", n[0]),
					fmt.Sprint("SHOAL_CLUSTER_RAFT_PORT=", n[1]),
					fmt.Sprint("SHOAL_CLUSTER_GRPC_PORT=", n[2]),
					fmt.Sprint("SHOAL_MQTT_TCP=127.0.0.1:", n[3]), fmt.Sprint("SHOAL_MQTT_WS=127.0.0.1:", n[4]),
					fmt.Sprint("SHOAL_MQTT_HTTP=127.0.0.1:", n[5]),
				}
				if name == "containers" {
					env = append(env, "SHOAL_CLUSTER_SECRET="+secret, "SHOAL_AUTH_ALLOW_ANONYMOUS=true")
				}
				running = append(running, shoal.StartIn(t, dir, env, "--conf=./config/"+file))
				running[i].Await(t, started)
				running[i].Await(t, "these keys have no effect here")
				if name == "containers" {
					running[i].Await(t, "chose the address at which other nodes reach this one; -advertise sets another address=127.0.0.1")
				}
			}
			exchange(t, p[3], p[15])
			exchange(t, p[9], p[3])
			for _, r := range running {
				r.Interrupt(t)
			}
		})
	}
}

// A node that cannot reach its members, has the name of another node, or cannot reach Redis, logs
// this, and continues when the problem is solved.
func TestGoesOnWhenWhatIsMissingComes(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2)
	first, second := members[0], members[1]
	second.start(t)
	second.Await(t, "waiting for the cluster")
	first.start(t)
	first.Await(t, started)
	second.Await(t, started)

	double := newMembers(t, 2)[1]
	double.args[1] = nodeName(1)
	for i, a := range double.args {
		if a == "-members" {
			double.args[i+1] = first.gossip
		}
	}
	double.start(t)
	await(t, func() bool {
		return strings.Contains(strings.Join(double.Lines(), "\n"), "ERR") &&
			strings.Contains(strings.Join(double.Lines(), "\n"), nodeName(1))
	})
	double.Interrupt(t)
	exchange(t, first.tcp, second.tcp)
	second.Interrupt(t)
	first.Interrupt(t)
}
