//go:build integration

package processtest

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// hub is the broker to which an edge forwards. Its sessions outlive stop and start.
type hub struct {
	*site
	stop, start func()
}

func shoalHub(t *testing.T) hub {
	t.Helper()
	s := newSite(t)
	s.start("listeners: [{address: 'tcp://PORT0', sources: [anonymous]}]")
	return hub{s, func() { s.Interrupt(t) }, func() { s.start("") }}
}

func mosquittoHub(t *testing.T) hub {
	t.Helper()
	m := testservers.Mosquitto(t)
	return hub{&site{t: t, ports: []int{m.Port()}}, m.Stop, m.Start}
}

// edgeFile returns the nine lines of docs/bridges.md, with the addresses of the test.
func edgeFile(t *testing.T, h hub) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/bridges.md")
	require.NoError(t, err)
	found := regexp.MustCompile("(?s)## Another MQTT broker.*?```yaml\n(.*?)```").FindSubmatch(page)
	require.NotNil(t, found)
	require.Equal(t, 9, strings.Count(string(found[1]), "\n"))
	return strings.NewReplacer("/var/lib/shoal", "data", "127.0.0.1:1883", "PORT0",
		"mqtts://hub.example.org:8883", fmt.Sprint("mqtt://127.0.0.1:", h.ports[0]),
	).Replace(string(found[1]))
}

// measure publishes the numbers from one to another, and waits until all are acknowledged.
func measure(t *testing.T, c *mqtttest.Client, qos packets.QoS, from, to int) {
	t.Helper()
	const window = 500
	for ; from < to; from += window {
		n := min(window, to-from)
		for i := range n {
			c.PublishAsync(&packets.Publish{
				TopicName: "sensors/a", QoS: qos, Payload: []byte(strconv.Itoa(from + i)),
			})
		}
		for n > 0 {
			switch p := c.Next().(type) {
			case *packets.PubRec:
				require.Equal(t, packets.Success, p.ReasonCode)
				c.Send(&packets.PubRel{PacketID: p.PacketID})
			case *packets.PubAck:
				require.Equal(t, packets.Success, p.ReasonCode)
				n--
			case *packets.PubComp:
				n--
			}
		}
	}
}

// An edge stores while its hub is offline, and forwards everything in order afterwards, although it
// is killed while it stores and while it forwards. What was on its way then may arrive twice. A day
// has two messages a second, which is more than a queue in memory takes.
func TestEdgeStoresAndForwards(t *testing.T) {
	t.Parallel()
	// With a topic that comes in, the bridge must keep its session on the hub.
	const in = "      - {filter: commands, direction: in}\n"
	for name, newHub := range longtest.Cases(t, map[string]func(*testing.T) hub{
		"mosquitto": mosquittoHub, "shoal": shoalHub,
	}, "shoal") {
		for variant, v := range longtest.Cases(t, map[string]struct {
			qos   packets.QoS
			total int
			more  string
		}{
			"QoS 2": {2, 4000, ""}, "both ways": {2, 4000, in},
			"3.1.1": {2, 4000, "    version: 3.1.1\n"}, "a day": {1, 2 * 24 * 60 * 60, ""},
		}, "both ways") {
			t.Run(name+"/"+variant, func(t *testing.T) {
				t.Parallel()
				storeAndForward(t, newHub(t), v.qos, v.total, v.more)
			})
		}
	}
}

func storeAndForward(t *testing.T, h hub, qos packets.QoS, total int, more string) {
	t.Helper()
	reader, _ := h.connect(0, login{id: "reader"})
	reader.Subscribe(1, "site-7/#")
	reader.Disconnect()
	h.stop()

	edge := newSite(t)
	edge.start(edgeFile(t, h) + more)
	sensor, _ := edge.connect(0, login{id: "sensor"})
	measure(t, sensor, qos, 0, total/2)
	edge.Kill()
	edge.start("")
	sensor, _ = edge.connect(0, login{id: "sensor"})
	measure(t, sensor, qos, total/2, total)

	h.start()
	reader, _ = h.connect(0, login{id: "reader"})
	twice := 0
	for next := 0; next < total; {
		p := mqtttest.Expect[*packets.Publish](reader)
		require.Equal(t, "site-7/sensors/a", p.TopicName)
		got, err := strconv.Atoi(string(p.Payload))
		require.NoError(t, err)
		require.LessOrEqual(t, got, next, "a message is missing, or has been overtaken")
		if got < next {
			twice++
			continue
		}
		next++
		if next == 1 || next == total/2 {
			edge.Kill()
			edge.start("")
		}
	}
	t.Logf("%d of %d messages arrived twice", twice, total)
	edge.Interrupt(t)
}
