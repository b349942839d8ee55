//go:build integration

package backlogtest

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

func device(i int) string { return fmt.Sprint("device", i) }

// createSessions creates offline sessions, on the nodes in turn.
func (d *deployment) createSessions(n int) {
	const together = 16
	var clients sync.WaitGroup
	for first := range together {
		clients.Go(func() {
			for i := first; i < n; i += together {
				c := d.node(i).connect(device(i), false)
				c.Subscribe(1, device(i), "all")
				c.Disconnect()
			}
		})
	}
	clients.Wait()
}

func payload(number, size int) []byte {
	return binary.BigEndian.AppendUint32(make([]byte, size-4, size), uint32(number))
}

// fill publishes messages of 1 kB to the sessions in turn, with 1,000 unacknowledged.
func (d *deployment) fill(sessions, each int) {
	const window = 1000
	c := d.node(0).connect("pub", true)
	for i := range sessions*each + window {
		if i >= window {
			c.Expect(packets.TypePubAck)
		}
		if i < sessions*each {
			c.Send(&packets.Publish{
				TopicName: device(i % sessions), QoS: 1, PacketID: uint16(i%65535 + 1),
				Payload: payload(i%sessions*each+i/sessions, 1000),
			})
		}
	}
	c.Disconnect()
}

// drain reads the queue of a session, and checks its order. fills has the argument each of all calls
// of fill.
func drain(c *mqtttest.Client, session int, fills ...int) {
	for _, each := range fills {
		for n := range each {
			c.ExpectPublish(device(session), string(payload(session*each+n, 1000)))
		}
	}
	c.ExpectQuiet()
	c.Disconnect()
}

func TestBacklogOf400MB(t *testing.T) { absentSessions(t, 200) }

func TestBacklogOf4GB(t *testing.T) { absentSessions(t, 2000) }

func absentSessions(t *testing.T, sessions int) {
	const each, samples = 2000, 20
	eachSetup(t, func(t *testing.T, d *deployment) {
		d.createSessions(sessions)
		var took float64
		peak := d.peakMemory(func() { took = seconds(func() { d.fill(sessions, each) }) })
		d.report("%d MB published in %.0f s, with a peak of %d MB", 2*sessions, took, peak)
		if len(d.nodes) > 1 {
			var c *mqtttest.Client
			took = seconds(func() { c = d.node(2).connect(device(1), false) })
			d.report("a session moved in %.3f s", took)
			drain(c, 1, each)
			d.node(1).kill()
			took = seconds(func() { c = d.node(2).connect(device(4), false) })
			d.report("a session failed over in %.1f s", took)
			drain(c, 4, each)
		}
		d.kill()
		d.report("started after kill -9 in %.1f s", seconds(d.start))
		for i := 0; i < sessions; i += sessions / samples {
			drain(d.node(i).connect(device(i), false), i, each)
		}
		d.report("%d queues read back in order", samples)
	})
}

func TestOneLargeMessageForAll(t *testing.T) {
	const sessions, size = 2000, 256_000
	eachSetup(t, func(t *testing.T, d *deployment) {
		d.createSessions(sessions)
		other, pub := d.node(0).connect("other", false), d.node(0).connect("pub", true)
		other.Subscribe(1, "other")
		var longest float64
		var echo sync.WaitGroup
		echo.Go(func() {
			for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
				longest = max(longest, seconds(func() {
					other.Publish(1, "other", "m")
					other.ExpectPublish("other", "m")
				}))
			}
		})
		pub.Publish(1, "all", string(payload(1, size)))
		echo.Wait()
		d.report("another client waited %.3f s at most", longest)
		d.kill()
		d.start()
		for i := 0; i < sessions; i += 100 {
			d.node(i).connect(device(i), false).ExpectPublish("all", string(payload(1, size)))
		}
	})
}

func TestDiskOverTenRounds(t *testing.T) {
	const sessions, each = 50, 2000
	eachSetup(t, func(t *testing.T, d *deployment) {
		d.createSessions(sessions)
		var first space
		for round := range 10 {
			d.fill(sessions, each)
			full := d.stored()
			first = cmp.Or(first, full)
			for i := range sessions {
				drain(d.node(i).connect(device(i), false), i, each)
			}
			d.node(0).connect("other", false).Subscribe(1, "other") // writes the deletions too
			limit := min(full.total()-30, first.total())
			require.Eventually(t, func() bool { return d.stored().total() < limit }, timelimit.Of(time.Minute),
				100*time.Millisecond, "the space must shrink, and stay level")
			d.report("round %d, 100 MB: %s; drained", round+1, full)
		}
	})
}
