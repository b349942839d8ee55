//go:build integration

package processtest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// With try_private false, mosquitto sends the messages of a converted bridge back. Each comes back
// once and stops, on whichever node it was published.
func TestConvertedBridgeGetsItsMessagesBackOnce(t *testing.T) {
	t.Parallel()
	for name, nodes := range longtest.Cases(t, map[string]int{"single": 1, "cluster": 3}, "single") {
		t.Run(name, func(t *testing.T) {
			far := testservers.DefaultMosquitto(t)
			there := device{far.Addr(), "there", ""}.connect(t, false)
			there.Subscribe(1, "t/#", "$SYS/broker/connection/site/state")
			addrs := startConverted(t, nodes, "connection far\naddress "+far.Addr()+
				"\nremote_clientid site\ntopic # both 1\ntry_private false\n")
			there.ExpectPublish("$SYS/broker/connection/site/state", "1")
			here := make([]*mqtttest.Client, nodes)
			for i, addr := range addrs {
				here[i] = device{addr, fmt.Sprint("here", i), ""}.connect(t, false)
				here[i].Subscribe(1, "t/#")
			}

			for i, publisher := range here {
				payload := strconv.Itoa(i)
				publisher.Publish(1, "t/out", payload)
				there.ExpectPublish("t/out", payload)
				for _, c := range here {
					c.ExpectPublish("t/out", payload)
					c.ExpectPublish("t/out", payload)
				}
			}
			there.Publish(1, "t/in", "once")
			for _, c := range slices.Concat(here, []*mqtttest.Client{there}) {
				c.ExpectPublish("t/in", "once")
				c.ExpectNoMessage(200 * time.Millisecond)
			}
		})
	}
}

// Each broker of a loop is converted from the same file, so all bridges have the same ClientID.
func TestMessageStopsInACircleOfConvertedBridges(t *testing.T) {
	t.Parallel()
	for name, copies := range map[string][]int{"two": {3, 2}, "three": {3, 2, 2}} {
		t.Run(name, func(t *testing.T) {
			n := len(copies)
			ports := programtest.FreePorts(t, 2*n)
			servers := make([]*programtest.Process, n)
			for i := range n {
				dir := t.TempDir()
				conf := filepath.Join(dir, "mosquitto.conf")
				text := fmt.Sprintf("listener %d 127.0.0.1\nallow_anonymous true\nconnection other\n"+
					"address 127.0.0.1:%d\nbridge_protocol_version mqttv50\nnotifications false\n"+
					"topic t both 1\n", ports[i], ports[(i+1)%n])
				require.NoError(t, os.WriteFile(conf, []byte(text), 0o600))
				status, _, stderr := shoalctl.Output(t, "", "from-mosquitto", conf, dir+"/new")
				require.Zero(t, status, stderr)
				servers[i] = shoal.Start(t, "-conf", dir+"/new/shoal.yml",
					"-http", fmt.Sprint("127.0.0.1:", ports[n+i]))
			}
			clients := make([]*mqtttest.Client, n)
			for i, server := range servers {
				server.Await(t, "the other broker is reachable")
				clients[i] = programtest.Connect(t, ports[i], "observer", false)
				clients[i].Subscribe(1, "t")
			}

			clients[0].Publish(1, "t", "once")
			servers[0].Await(t, "bridges form a loop")
			for i, c := range clients {
				for range copies[i] {
					c.ExpectPublish("t", "once")
				}
				c.ExpectNoMessage(200 * time.Millisecond)
			}
		})
	}
}

// startConverted converts a mosquitto with a bridge for each node, and starts the nodes. It returns
// their addresses. One node is a single broker.
func startConverted(t *testing.T, nodes int, bridge string) (addrs []string) {
	t.Helper()
	var members string
	for node := range nodes {
		dir := t.TempDir()
		ports := programtest.FreePorts(t, 5)
		conf := filepath.Join(dir, "mosquitto.conf")
		text := fmt.Sprintf("listener %d 127.0.0.1\nallow_anonymous true\npersistence true\n%s",
			ports[0], bridge)
		require.NoError(t, os.WriteFile(conf, []byte(text), 0o600))
		status, _, stderr := shoalctl.Output(t, "", "from-mosquitto", conf, dir+"/new")
		require.Zero(t, status, stderr)
		args := []string{"-conf", dir + "/new/shoal.yml", "-http", fmt.Sprint("127.0.0.1:", ports[1])}
		if nodes > 1 {
			args = append(args, "-node-name", fmt.Sprint("c0", node+1),
				"-gossip-port", strconv.Itoa(ports[2]), "-raft-port", strconv.Itoa(ports[3]),
				"-grpc-port", strconv.Itoa(ports[4]))
			if node == 0 {
				members = fmt.Sprint("127.0.0.1:", ports[2])
				args = append(args, "-raft-bootstrap")
			}
			args = append(args, "-members", members)
		}
		shoal.Start(t, args...).Await(t, started)
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", ports[0]))
	}
	return addrs
}
