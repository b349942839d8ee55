//go:build integration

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
// persistent session that keeps up, on the node at. They come from the next node, in bursts of 100.
func (d *deployment) cpuPerMessage(at, messages int) float64 {
	const burst = 100
	sub, pub := d.node(at).connect("live", false), d.node(at+1).connect("pub", true)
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

// costsInTurn starts a setup with each program, and returns their CPU times for a message. They take
// short turns, because the speed of a machine drifts. The clients move on after each turn, because
// the cost depends on which of them is on the leader.
func costsInTurn(t *testing.T, s setup, programs ...string) []float64 {
	t.Helper()
	const turns, messages = 12, 5000
	defer func(own string) { *program = own }(*program)
	var deployments []*deployment
	for _, *program = range programs {
		deployments = append(deployments, deploy(t, s))
	}
	costs := make([]float64, len(programs))
	for turn := range turns {
		for i, d := range deployments {
			costs[i] += d.cpuPerMessage(turn, messages) / turns
		}
	}
	return costs
}

func TestClientThatKeepsUp(t *testing.T) {
	if *program == "" || release == "" {
		t.Skip("run by make backlog, with BACKLOG_RELEASE")
	}
	const runs = 5
	for _, s := range []setup{setups[0], setups[2]} {
		t.Run(s.name, func(t *testing.T) {
			var ratios []float64
			for run := range runs {
				t.Run(fmt.Sprint(run), func(t *testing.T) {
					costs := costsInTurn(t, s, *program, release)
					t.Logf("%.1f µs of CPU for a message, and %.1f µs with the release", costs[0], costs[1])
					ratios = append(ratios, costs[0]/costs[1])
				})
			}
			require.Len(t, ratios, runs)
			slices.Sort(ratios)
			t.Logf("the ratios are %.2f", ratios)
			require.Less(t, ratios[runs/2], 1.05)
		})
	}
}
