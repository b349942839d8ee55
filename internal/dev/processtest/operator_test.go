//go:build integration

package processtest

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

var patience = timelimit.Of(time.Minute)

// hostile would run a script in a page, and clear a terminal, if it did not stay text.
const hostile = "<img src=x onerror=alert(1)>\u202e\x1b[2J"

// newClient returns a client that waits long, because many processes share the machine.
func newClient(t *testing.T, conn net.Conn, v packets.Version) *mqtttest.Client {
	c := mqtttest.New(t, conn, v)
	c.Timeout = time.Minute
	return c
}

// server is a process of cmd/shoal.
type server struct {
	*programtest.Process
	t         *testing.T
	dir, http string
	tcp       int
	args      []string
}

func start(t *testing.T, args ...string) *server {
	t.Helper()
	ports := programtest.FreePorts(t, 2)
	s := &server{t: t, dir: t.TempDir(), tcp: ports[0], http: fmt.Sprint("127.0.0.1:", ports[1])}
	s.args = append([]string{
		"-data-dir", s.dir, "-tcp", fmt.Sprint("127.0.0.1:", s.tcp), "-ws", "", "-http", s.http,
	}, args...)
	s.Process = shoal.Start(t, s.args...)
	return s
}

func write(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// startCluster starts three nodes, each with a token of its own. The user ann may use all topics
// but those below secret. A queue holds queued messages.
func startCluster(t *testing.T, queued int) (nodes []*server) {
	t.Helper()
	hash, err := password.Make(password.Mosquitto, []byte("pw"))
	require.NoError(t, err)
	conf := write(t, "shoal.yml", fmt.Sprintf(`
auth: {way: 1, datasource: 5, conf-path: %s}
limits: {queued-messages: %d}`, write(t, "users.yml", `
users:
  ann:
    password: `+hash+`
    rules: [{allow: both, topic: "#"}, {deny: subscribe, topic: secret/#}]`), queued))
	ports := programtest.FreePorts(t, 9)
	for i := range 3 {
		nodes = append(nodes, start(t, "-conf", conf, "-node-name", fmt.Sprint("c0", i+1),
			"-raft-expect", "3", "-members", fmt.Sprint("127.0.0.1:", ports[0]),
			"-gossip-port", strconv.Itoa(ports[3*i]), "-raft-port", strconv.Itoa(ports[3*i+1]),
			"-grpc-port", strconv.Itoa(ports[3*i+2])))
	}
	for _, n := range nodes {
		n.Await(t, started)
	}
	nodes[0].eventually(0, "status")
	return nodes
}

// connect connects an MQTT 5 client of the user ann, with a persistent session.
func (s *server) connect(id string) *mqtttest.Client {
	s.t.Helper()
	conn, err := new(net.Dialer).DialContext(context.Background(), "tcp",
		fmt.Sprint("127.0.0.1:", s.tcp))
	require.NoError(s.t, err)
	c := newClient(s.t, conn, packets.V5)
	ack := c.TryConnect(&packets.Connect{
		ClientID: id, UserName: packets.Some("ann"),
		Password:   []byte("pw"),
		Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](3600)},
	})
	require.Equal(s.t, packets.Success, ack.ReasonCode, ack.Properties.ReasonString.Value)
	return c
}

// troubles creates what goes wrong: on c02, "display" has a typing error in a filter and a refused
// subscription; on c03, "archive" is offline and its queue is full. There are retained messages
// below plant/1 and plant/2.
func troubles(nodes []*server, queued int) (display *mqtttest.Client) {
	display = nodes[1].connect("display")
	display.Subscribe(1, "plant/+/temprature", "$share/workers/jobs/#")
	display.SubscribeWith(&packets.Subscribe{
		PacketID: display.ID(), Subscriptions: []packets.Subscription{{TopicFilter: "secret/#", QoS: 1}},
	})
	archive := nodes[2].connect("archive")
	archive.Subscribe(1, "log/#")
	archive.Disconnect()
	sensor := nodes[0].connect("sensor")
	for i := range queued + 3 {
		sensor.Publish(1, "log/boiler", fmt.Sprint("line ", i))
	}
	for _, topic := range []string{"plant/1/temperature", "plant/1/humidity", "plant/2/temperature"} {
		sensor.PublishWith(&packets.Publish{TopicName: topic, QoS: 1, Retain: true, Payload: []byte(hostile)})
	}
	return display
}

// ctl runs shoalctl, checks its exit status, and returns all that it has written.
func (s *server) ctl(status int, args ...string) string {
	s.t.Helper()
	got, stdout, stderr := shoalctl.Output(s.t, "", append([]string{"-s", s.http}, args...)...)
	require.Equal(s.t, status, got, "shoalctl %s\n%s%s", strings.Join(args, " "), stdout, stderr)
	require.NotContains(s.t, stdout+stderr, "\x1b")
	return stdout + stderr
}

// eventually runs shoalctl until it has an exit status.
func (s *server) eventually(status int, args ...string) {
	s.t.Helper()
	require.Eventually(s.t, func() bool {
		got, _, _ := shoalctl.Output(s.t, "", append([]string{"-s", s.http}, args...)...)
		return got == status
	}, patience, 200*time.Millisecond, args)
}
