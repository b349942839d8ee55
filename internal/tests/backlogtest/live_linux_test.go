package backlogtest

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// release is the path of an earlier cmd/shoal.
var release = os.Getenv("BACKLOG_RELEASE")

// cpuPerMessage returns the microseconds of CPU that all nodes need for a message of 100 bytes to a
// persistent session that keeps up. The messages go in bursts of 100.
func (d *deployment) cpuPerMessage(messages int) float64 {
	const burst = 100
	sub, pub := d.node(0).connect("live", false), d.node(1).connect("pub", true)
	defer sub.Disconnect()
	defer pub.Disconnect()
	sub.Subscribe(1, "live")
	before := d.cpu()
	for sent := 0; sent < messages; sent += burst {
		var all []byte
		for i := range burst {
			var err error
			all, err = packets.Append(all, &packets.Publish{
				TopicName: "live", QoS: 1, PacketID: uint16(i + 1), Payload: payload(sent+i, 100),
			}, packets.V311)
			require.NoError(d.t, err)
		}
		require.NoError(d.t, pub.TrySend(all))
		for i := range burst {
			sub.ExpectPublish("live", string(payload(sent+i, 100)))
			pub.Expect(packets.TypePubAck)
		}
	}
	return (d.cpu() - before) * 1e6 / float64(messages)
}

// The program and the release take turns, each with new processes. The speed of a machine drifts,
// so each run is compared with the next one.
func TestClientThatKeepsUp(t *testing.T) {
	if *program == "" || release == "" {
		t.Skip("run by make backlog, with BACKLOG_RELEASE")
	}
	const turns, messages = 5, 20_000
	defer func(own string) { *program = own }(*program)
	programs := []string{*program, release}
	for _, s := range []setup{setups[0], setups[2]} {
		t.Run(s.name, func(t *testing.T) {
			costs := make([][]float64, len(programs))
			for turn := range turns * len(programs) {
				t.Run(fmt.Sprint(turn), func(t *testing.T) {
					i := turn % len(programs)
					*program = programs[i]
					costs[i] = append(costs[i], deploy(t, s).cpuPerMessage(messages))
				})
			}
			t.Logf("%.1f µs of CPU for a message, and %.1f µs with the release", costs[0], costs[1])
			var ratios []float64
			for i := range turns {
				ratios = append(ratios, costs[0][i]/costs[1][i])
			}
			slices.Sort(ratios)
			t.Logf("the ratios are %.2f", ratios)
			require.Less(t, ratios[turns/2], 1.05)
		})
	}
}
