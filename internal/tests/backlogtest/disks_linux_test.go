//go:build integration

package backlogtest

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// written returns the most bytes that one node writes to its disk during fn, and until all are quiet.
func (d *deployment) written(fn func()) (most float64) {
	read := func() (all []float64) {
		for _, n := range d.nodes {
			io, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", n.cmd.Process.Pid))
			require.NoError(d.t, err)
			_, value, _ := strings.Cut(string(io), "\nwrite_bytes:")
			var bytes float64
			_, err = fmt.Sscan(value, &bytes)
			require.NoError(d.t, err)
			all = append(all, bytes)
		}
		return all
	}
	before := read()
	fn()
	for last := before; ; {
		time.Sleep(6 * time.Second) // longer than the write delay
		now := read()
		quiet := true
		for i := range now {
			most = max(most, now[i]-before[i])
			quiet = quiet && now[i]-last[i] < 100_000
		}
		last = now
		if quiet {
			return most
		}
	}
}

// smallMessages returns the bytes that a node writes for a message of 100 bytes to a client that
// keeps up.
func (d *deployment) smallMessages() float64 {
	const messages = 500
	c := d.node(0).connect("live", false)
	c.Subscribe(1, "live")
	defer c.Disconnect()
	return d.written(func() {
		for i := range messages {
			c.Publish(1, "live", string(payload(i, 100)))
			c.ExpectPublish("live", string(payload(i, 100)))
		}
	}) / messages
}

// A quarter of the queues is drained, and then all but a twentieth.
func TestWritesAfterAPartialDrain(t *testing.T) {
	const sessions, each = 20, 20_000
	eachSetup(t, func(t *testing.T, d *deployment) {
		if d.redis != nil {
			t.Skip("Redis has the backlog")
		}
		fresh := d.smallMessages()
		d.createSessions(sessions)
		d.report("400 MB published with %.0f MB of writes", d.written(func() { d.fill(sessions, each) })/1e6)
		full := d.stored().disk
		done := 0
		for _, through := range []int{sessions / 4, sessions - 1} {
			freed := float64((through - done) * each * 1000)
			wrote := d.written(func() {
				for ; done < through; done++ {
					drain(d.node(done).connect(device(done), false), done, each)
				}
			})
			d.report("%.0f MB drained with %.0f MB of writes", freed/1e6, wrote/1e6)
			require.Less(t, wrote, 2*freed)
		}
		require.Less(t, d.stored().disk, full/2, "the space comes back")
		later := d.smallMessages()
		d.report("a small message writes %.1f kB, and %.1f kB in a fresh store", later/1e3, fresh/1e3)
		require.Less(t, later, 3*fresh)
		drain(d.node(0).connect(device(done), false), done, each)
	})
}

// startWithTenTimes gives each session so many messages, and then nine times as many more. Each time
// is the median of three starts after kill -9.
func (d *deployment) startWithTenTimes(sessions, each int) {
	d.createSessions(sessions)
	var took []float64
	for _, more := range []int{each, 9 * each} {
		d.written(func() { d.fill(sessions, more) })
		var times, cpu []float64
		for range 3 {
			d.kill()
			times = append(times, seconds(d.start))
			cpu = append(cpu, d.cpu())
		}
		d.report("started in %.2f s, with %.2f s of CPU", times, cpu)
		slices.Sort(times)
		took = append(took, times[1])
	}
	megabytes := sessions * each / 1000
	d.report("started in %.2f s with %d MB, and in %.2f s with %d MB", took[0], megabytes, took[1],
		10*megabytes)
	assert.Less(d.t, took[1], 2*took[0])
}

func TestStartWithTenTimesTheBacklog(t *testing.T) {
	eachSetup(t, func(_ *testing.T, d *deployment) { d.startWithTenTimes(200, 200) })
	single := setup{"single with redis", 1, "3", nil}
	t.Run(single.name, func(t *testing.T) { deploy(t, single).startWithTenTimes(200, 200) })
}

// queues publishes to offline sessions with MQTT 5, and remembers which messages were accepted.
type queues struct {
	d        *deployment
	pub      *mqtttest.Client
	sent     int
	accepted [10][]int
}

// deployRefusing starts a setup that answers with Quota exceeded where it would disconnect the
// publisher, so that queues can tell which messages were refused. Its queues have fixed limits
// beyond the size of the disk, since by default they would drop messages before the disk is full.
func deployRefusing(t *testing.T, s setup, dir string) *deployment {
	t.Helper()
	t.Setenv("SHOAL_CUSTOMS_REFUSAL_CODES", "true")
	t.Setenv("SHOAL_LIMITS_QUEUED_BYTES", "1GiB")
	t.Setenv("SHOAL_LIMITS_QUEUED_MESSAGES", "1000000")
	return deploy(t, s, dir)
}

func (d *deployment) newQueues(qos packets.QoS, via *node) *queues {
	q := &queues{d: d}
	for i := range q.accepted {
		c := via.connect(device(i), false)
		c.Subscribe(qos, device(i))
		c.Disconnect()
	}
	q.pub = via.connectWith(&packets.Connect{ProtocolVersion: packets.V5, ClientID: "pub", CleanStart: true})
	q.pub.Timeout = time.Minute
	return q
}

// publish sends messages of 1 kB without waiting in between, and returns how many were refused.
func (q *queues) publish(n int, qos packets.QoS) (refused int) {
	for i := q.sent; i < q.sent+n; i++ {
		q.pub.PublishAsync(&packets.Publish{
			TopicName: device(i % len(q.accepted)), QoS: qos, Payload: payload(i, 1000),
		})
	}
	for answers, open := 0, 0; answers < n || open > 0; {
		var code packets.ReasonCode
		switch p := q.pub.Next().(type) {
		case *packets.PubComp:
			open--
			continue
		case *packets.PubRec:
			code = p.ReasonCode
			if !code.IsError() {
				q.pub.Send(&packets.PubRel{PacketID: p.PacketID})
				open++
			}
		case *packets.PubAck:
			code = p.ReasonCode
		default:
			q.d.t.Fatalf("the publisher got %+v", p)
		}
		if code.IsError() {
			require.Equal(q.d.t, packets.QuotaExceeded, code)
			refused++
		} else {
			queue := &q.accepted[q.sent%len(q.accepted)]
			*queue = append(*queue, q.sent)
		}
		q.sent++
		answers++
	}
	return refused
}

// fill publishes until messages have been refused for three seconds, and returns the accepted MB.
func (q *queues) fill(qos packets.QoS) (megabytes int) {
	for since, first := time.Now(), q.sent; time.Since(since) < 3*time.Second; {
		refused := q.publish(200, qos)
		megabytes += 200 - refused
		if refused < 200 {
			since = time.Now()
		} else {
			time.Sleep(50 * time.Millisecond)
		}
		require.Less(q.d.t, q.sent-first, 500_000, "nothing is refused")
	}
	return megabytes / 1000
}

// drain checks that the first sessions get the accepted messages, and no others.
func (q *queues) drain(sessions int, via *node) {
	for i := range sessions {
		c := via.connect(device(i), false)
		c.Timeout = time.Minute
		for _, n := range q.accepted[i] {
			c.ExpectPublish(device(i), string(payload(n, 1000)))
		}
		c.Quiesce() // for the last PUBREL
		c.ExpectQuiet()
		c.Disconnect()
		q.accepted[i] = nil
	}
}

// awaitRoom returns the seconds until a message is accepted.
func (q *queues) awaitRoom() float64 {
	return seconds(func() {
		for end := time.Now().Add(time.Minute); q.publish(1, 1) > 0; time.Sleep(50 * time.Millisecond) {
			require.True(q.d.t, time.Now().Before(end), "messages are still refused")
		}
	})
}

func onSmallDisks(t *testing.T, measure func(t *testing.T, d *deployment, disk *testservers.Disk)) {
	if *program == "" {
		t.Skip("run by make backlog")
	}
	for _, s := range setups[:3] {
		t.Run(s.name, func(t *testing.T) {
			disk := testservers.SmallDisk(t, map[int]int{1: 60, 3: 120}[s.nodes])
			measure(t, deployRefusing(t, s, disk.Dir), disk)
		})
	}
}

// A single broker has 60 MB. Of three nodes, one has 120 MB; the publisher is at another one.
func TestFullDisk(t *testing.T) {
	onSmallDisks(t, func(t *testing.T, d *deployment, _ *testservers.Disk) {
		small := d.node(0)
		q := d.newQueues(2, d.node(1))
		d.report("%d MB of QoS 2 accepted", q.fill(2))
		q.drain(5, small)
		d.report("half of the queues drained; accepted again after %.1f s", q.awaitRoom())
		d.report("%d MB of QoS 1 accepted", q.fill(1))
		small.kill()
		small.start()
		q.drain(len(q.accepted), small)
		d.report("after kill -9, all accepted messages have arrived once, and no others")
		require.NotContains(t, small.stop(), "no space left")
	})
}

func TestDiskFilledByAnotherProgram(t *testing.T) {
	onSmallDisks(t, func(t *testing.T, d *deployment, disk *testservers.Disk) {
		q := d.newQueues(2, d.node(1))
		for range 50 {
			require.Zero(t, q.publish(200, 2))
		}
		// The other nodes may have acknowledged without this one, whose reserve does not hold the
		// whole backlog. A CONNECT waits until it has caught up; the next test is about the other case.
		d.node(0).connect("ready", true).Disconnect()
		disk.Fill()
		d.report("10 MB accepted, and %d MB after the disk was filled", q.fill(2))
		q.drain(len(q.accepted), d.node(0))
		disk.Free()
		d.report("all queues drained; accepted again %.1f s after the space was back", q.awaitRoom())
	})
}

// A node that is behind spends its reserve on catching up. Its clients empty their queues through
// the other nodes, and then it serves again, although the other program keeps the disk full.
func TestDiskIsFilledWhileANodeIsBehind(t *testing.T) {
	if *program == "" {
		t.Skip("run by make backlog")
	}
	disk := testservers.SmallDisk(t, 120)
	d := deployRefusing(t, setups[2], disk.Dir)
	small, q := d.node(0), d.newQueues(2, d.node(1))
	for i := range 50 {
		if i == 15 {
			small.connect("ready", true).Disconnect()
			small.kill()
			q.awaitRoom()
		}
		require.Zero(t, q.publish(200, 2))
	}
	disk.Fill()
	small.start()
	q.fill(2)
	q.drain(len(q.accepted)-1, d.node(2))
	q.drain(len(q.accepted), small)
}

// While the node with 120 MB is stopped, the others accept more than it can hold.
func TestNodeWhoseDiskIsTooSmallReturns(t *testing.T) {
	if *program == "" {
		t.Skip("run by make backlog")
	}
	for name, megabytes := range map[string]int{"from the log": 55, "from a snapshot": 140} {
		t.Run(name, func(t *testing.T) {
			disk := testservers.SmallDisk(t, 120)
			d := deployRefusing(t, setups[2], disk.Dir)
			small, q := d.node(0), d.newQueues(1, d.node(1))
			q.fill(1)
			small.kill()
			q.awaitRoom()
			for range megabytes * 5 {
				require.Zero(t, q.publish(200, 1))
			}
			small.start()
			time.Sleep(15 * time.Second) // it tries to catch up
			q.drain(len(q.accepted)-1, d.node(2))
			took := seconds(func() { small.connect("ready", true).Disconnect() })
			d.report("the node served %.1f s after nine of ten queues were drained", took)
			q.drain(len(q.accepted), small)
			require.Regexp(t, "cannot write the replicated log|cannot take over the data", small.stop())
		})
	}
}

// stop kills a node and returns its log.
func (n *node) stop() string {
	n.kill()
	return n.log.String()
}
