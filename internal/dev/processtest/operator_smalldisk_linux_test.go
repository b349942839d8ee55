//go:build integration

package processtest

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

const smallDiskMiB = 128

// onSmallDisks starts a single broker or the nodes of a cluster, each with a small disk and no
// limit, and returns their ports.
func onSmallDisks(t *testing.T, n int) (ports []int) {
	t.Helper()
	if n == 1 {
		s := start(t, "-data-dir", testservers.SmallDisk(t, smallDiskMiB).Dir)
		s.Await(t, started)
		return []int{s.tcp}
	}
	members := newMembers(t, n, "-http", "")
	for _, m := range members {
		m.args = append(m.args, "-data-dir", testservers.SmallDisk(t, smallDiskMiB).Dir)
		ports = append(ports, m.tcp)
	}
	startAll(t, members)
	return ports
}

// publishNoise publishes some MiB that cannot be compressed to the topics in turn, and requires
// that each message is acknowledged.
func publishNoise(t *testing.T, c *mqtttest.Client, mebibytes int, topics ...string) {
	t.Helper()
	const window = 64
	payload := make([]byte, 1<<20/window)
	for done := range mebibytes {
		for i := range window {
			_, _ = rand.Read(payload) // it never fails
			c.Send(&packets.Publish{TopicName: topics[i%len(topics)], QoS: 1, PacketID: c.ID(), Payload: payload})
		}
		for range window {
			answer, err := c.TryNext()
			require.NoError(t, err, "after %d MiB to %v", done, topics)
			require.IsType(t, &packets.PubAck{}, answer, "after %d MiB to %v", done, topics)
			require.False(t, answer.(*packets.PubAck).ReasonCode.IsError())
		}
	}
}

func TestForgottenSessionsStopNobodyOnARealDisk(t *testing.T) {
	longtest.Only(t, "it fills real disks")
	t.Parallel()
	eight := []string{"t/0", "t/1", "t/2", "t/3", "t/4", "t/5", "t/6", "t/7"}
	for name, c := range map[string]struct {
		filters []string
		rounds  [][]string // the topics that are flooded together
		each    int        // MiB
	}{
		"one":            {[]string{"#"}, [][]string{eight}, 3 * smallDiskMiB / 2},
		"eight together": {eight, [][]string{eight}, 3 * smallDiskMiB / 2},
		"eight in turn":  {eight, slices.Collect(slices.Chunk(eight, 1)), smallDiskMiB / 3},
	} {
		for _, n := range []int{1, 3} {
			t.Run(fmt.Sprint(name, " on ", n), func(t *testing.T) {
				if n > 1 {
					longtest.Only(t, "three processes write hundreds of megabytes")
				}
				ports := onSmallDisks(t, n)
				leave := func(i int, id, filter string) {
					client := programtest.Connect(t, ports[i%n], id, true)
					client.Subscribe(1, filter)
					client.Disconnect()
				}
				for i, filter := range c.filters {
					leave(i, fmt.Sprint("forgotten", i), filter)
				}
				publisher := programtest.Connect(t, ports[n-1], "publisher", false)
				publisher.Timeout = patience
				for _, topics := range c.rounds {
					publishNoise(t, publisher, c.each, topics...)
				}

				leaveMessage(t, ports[0])
				findMessage(t, ports[n-1])
				for i := range c.filters {
					client := programtest.Connect(t, ports[i%n], fmt.Sprint("forgotten", i), true)
					require.False(t, client.Ack.SessionPresent, i)
					client.Close()
				}
			})
		}
	}
}
