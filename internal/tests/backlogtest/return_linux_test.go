//go:build integration

package backlogtest

import (
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// memoryLimit is the most that a node may need, in MB, whatever its backlog.
const memoryLimit = 250

// publishMany publishes numbered messages of 1 kB to one topic, 500 at a time.
func (d *deployment) publishMany(qos packets.QoS, topic string, n int) {
	const window = 500
	c := d.node(0).connect("pub", true)
	c.Manual = true
	for from := 0; from < n; from += window {
		count := min(window, n-from)
		for i := range count {
			c.Send(&packets.Publish{
				TopicName: topic, QoS: qos, PacketID: uint16(i + 1), Payload: payload(from+i, 1000),
			})
		}
		if qos == 1 {
			for range count {
				c.Expect(packets.TypePubAck)
			}
			continue
		}
		for completed := 0; completed < count; {
			if rec, ok := c.Next().(*packets.PubRec); ok {
				c.Send(&packets.PubRel{PacketID: rec.PacketID})
			} else {
				completed++
			}
		}
	}
	c.Disconnect()
}

// consume counts the messages that a client gets in copies, until missing is 0.
func consume(t *testing.T, c *mqtttest.Client, copies []atomic.Int32, missing *atomic.Int64) {
	t.Helper()
	c.Manual = true
	for last := time.Now(); missing.Load() > 0 && time.Since(last) < patience; {
		c.Timeout = time.Second
		p, err := c.TryNext()
		require.NoError(t, err)
		c.Timeout = patience
		switch p := p.(type) {
		case *packets.PubRel:
			c.Send(&packets.PubComp{PacketID: p.PacketID})
		case *packets.Publish:
			last = time.Now()
			if copies[binary.BigEndian.Uint32(p.Payload[996:])].Add(1) == 1 {
				missing.Add(-1)
			}
			if p.QoS == 1 {
				c.Send(&packets.PubAck{PacketID: p.PacketID})
			} else {
				c.Send(&packets.PubRec{PacketID: p.PacketID})
			}
		}
	}
}

// Ten members are offline while 190 MB arrive for their group. After a restart they return, one
// every 200 ms, each to another node than before.
func TestGroupReturns(t *testing.T) {
	const members, messages = 10, 190_000
	for _, qos := range []packets.QoS{1, 2} {
		t.Run(fmt.Sprint("QoS", qos), func(t *testing.T) {
			eachSetup(t, func(t *testing.T, d *deployment) {
				for i := range members {
					c := d.node(i).connect(device(i), false)
					c.Subscribe(qos, "$share/workers/work")
					c.Disconnect()
				}
				filling := d.peakMemory(func() { d.publishMany(qos, "work", messages) })
				d.report("filled with a peak of %d MB", filling)
				d.kill()
				d.report("started after kill -9 in %.1f s", seconds(d.start))
				copies := make([]atomic.Int32, messages)
				waits := make([]float64, members)
				var missing atomic.Int64
				missing.Store(messages)
				var took float64
				peak := d.peakMemory(func() {
					took = seconds(func() {
						var all sync.WaitGroup
						for i := range members {
							all.Go(func() {
								var c *mqtttest.Client
								waits[i] = seconds(func() { c = d.node(i+1).connect(device(i), false) })
								consume(t, c, copies, &missing)
							})
							time.Sleep(200 * time.Millisecond)
						}
						all.Wait()
					})
				})
				d.report("drained in %.0f s with a peak of %d MB; members connected in %.1f s", took, peak, waits)
				require.Zero(t, missing.Load())
				for i := range copies {
					require.True(t, qos == 1 || copies[i].Load() == 1, "message %d came twice", i)
				}
				require.LessOrEqual(t, max(filling, peak), int64(memoryLimit))
			})
		})
	}
}

// A Clean Start ends a queue of 500,000 messages, while another client publishes.
func TestEndOfALongQueue(t *testing.T) {
	t.Setenv("SHOAL_LIMITS_QUEUED_MESSAGES", "1000000")
	t.Setenv("SHOAL_LIMITS_QUEUED_BYTES", "1GB")
	eachSetup(t, func(t *testing.T, d *deployment) {
		d.createSessions(1)
		d.publishMany(1, device(0), 500_000)
		other := d.node(0).connect("other", false)
		other.Subscribe(1, "other")
		longestCall := d.watchRedis()
		var longest, took float64
		var ended atomic.Bool
		var echo sync.WaitGroup
		echo.Go(func() {
			for ; !ended.Load(); time.Sleep(10 * time.Millisecond) {
				longest = max(longest, seconds(func() {
					other.Publish(1, "other", "m")
					other.ExpectPublish("other", "m")
				}))
			}
		})
		peak := d.peakMemory(func() {
			took = seconds(func() { d.node(0).connect(device(0), true).Disconnect() })
			time.Sleep(5 * time.Second) // the store deletes
		})
		ended.Store(true)
		echo.Wait()
		d.report("ended in %.1f s with a peak of %d MB; another client waited %.2f s at most", took, peak,
			longest)
		require.LessOrEqual(t, peak, int64(memoryLimit))
		longestCall()
	})
}

// watchRedis returns a function that checks the longest script that Redis has run since.
func (d *deployment) watchRedis() (check func()) {
	if d.redis == nil {
		return func() {}
	}
	for _, command := range []string{"SET latency-tracking-info-percentiles 100", "RESETSTAT"} {
		answer, err := d.redis.Redis("CONFIG " + command)
		require.NoError(d.t, err)
		require.Equal(d.t, "+OK", answer)
	}
	return func() {
		_, value, _ := strings.Cut(d.redis.RedisInfo("latencystats"), "evalsha:p100=")
		var microseconds float64
		_, err := fmt.Sscan(value, &microseconds)
		require.NoError(d.t, err)
		d.report("the longest call to Redis took %.2f s", microseconds/1e6)
		require.Less(d.t, microseconds, 0.5e6)
	}
}

// A session moves with 25 MB, which its node still has in memory.
func TestMoveOfAQueueInMemory(t *testing.T) {
	if *program == "" {
		t.Skip("run by make backlog")
	}
	const messages = 25_000
	d := deploy(t, setups[3])
	d.createSessions(1)
	d.fill(1, messages)
	longestCall := d.watchRedis()
	drain(d.node(1).connect(device(0), false), 0, messages)
	longestCall()
}

// 30 queues are full of messages with different intervals, the last of which has just ended.
func TestExpiredMessagesMakeRoom(t *testing.T) {
	const sessions, limit, fresh, longest = 30, 1000, 100, 12
	t.Setenv("SHOAL_LIMITS_QUEUED_MESSAGES", strconv.Itoa(limit))
	eachSetup(t, func(t *testing.T, d *deployment) {
		d.createSessions(sessions)
		pub := d.node(0).connectWith(&packets.Connect{ProtocolVersion: packets.V5, ClientID: "pub"})
		for n := range limit {
			for i := range sessions {
				p := &packets.Publish{TopicName: device(i), QoS: 1, Payload: payload(n, 2000)}
				p.Properties.MessageExpiryInterval = packets.Some(uint32(longest - (i+n)%5))
				pub.PublishAsync(p)
			}
			for range sessions {
				require.Zero(t, mqtttest.Expect[*packets.PubAck](pub).ReasonCode)
			}
		}
		time.Sleep((longest + 1) * time.Second)
		d.fill(sessions, fresh)
		for i := range sessions {
			drain(d.node(i).connect(device(i), false), i, fresh)
		}
		d.report("all %d new messages have arrived", sessions*fresh)
	})
}

// withAPI restarts the nodes with a memory limit and an HTTP API, and returns a function that sends a
// request to the first one.
func (d *deployment) withAPI() func(method, path string, body io.Reader, answer io.Writer) {
	d.kill()
	first := d.node(0)
	address := "127.0.0.1:" + strconv.Itoa(programtest.FreePorts(d.t, 1)[0])
	first.args = append(first.args, "-http", address)
	d.t.Setenv("SHOAL_LIMITS_MEMORY", "256MiB")
	d.start()
	return func(method, path string, body io.Reader, answer io.Writer) {
		require.Eventually(d.t, func() bool { // clients may be served a moment earlier
			ready, err := http.Get("http://" + address + "/readyz")
			return err == nil && ready.Body.Close() == nil && ready.StatusCode == http.StatusOK
		}, patience, 50*time.Millisecond)
		token, err := os.ReadFile(filepath.Join(first.dir, "operator.token"))
		require.NoError(d.t, err)
		r, err := http.NewRequestWithContext(d.t.Context(), method, "http://"+address+"/api/v2"+path, body)
		require.NoError(d.t, err)
		r.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
		response, err := http.DefaultClient.Do(r)
		require.NoError(d.t, err)
		defer func() { require.NoError(d.t, response.Body.Close()) }()
		if response.StatusCode != http.StatusOK {
			text, _ := io.ReadAll(response.Body)
			require.Fail(d.t, string(text))
		}
		_, err = io.Copy(answer, response.Body)
		require.NoError(d.t, err)
	}
}

// backUpAndRestore takes a backup, empties the deployment, and restores it. It returns the size of the
// file in MB.
func (d *deployment) backUpAndRestore() int64 {
	t := d.t
	request := d.withAPI()
	file, err := os.Create(filepath.Join(t.TempDir(), "backup"))
	require.NoError(t, err)
	defer func() { require.NoError(t, file.Close()) }()
	var took float64
	peak := d.peakMemory(func() { took = seconds(func() { request("GET", "/backup", nil, file) }) })
	size, err := file.Seek(0, io.SeekCurrent)
	require.NoError(t, err)
	d.report("a backup of %d MB in %.0f s, with a peak of %d MB", size/1e6, took, peak)
	require.LessOrEqual(t, peak, int64(memoryLimit))

	d.kill()
	for _, n := range d.nodes {
		require.NoError(t, os.RemoveAll(n.dir))
	}
	if d.redis != nil {
		_, err := d.redis.Redis("FLUSHALL", "ASYNC")
		require.NoError(t, err)
	}
	d.start()
	peak = d.peakMemory(func() {
		took = seconds(func() { request("POST", "/restore", io.NewSectionReader(file, 0, size), io.Discard) })
	})
	d.report("restored in %.0f s, with a peak of %d MB", took, peak)
	require.LessOrEqual(t, peak, int64(memoryLimit))
	return size / 1e6
}

func TestRestoreOf400MB(t *testing.T) {
	const sessions, each, samples = 200, 2000, 10
	eachSetup(t, func(_ *testing.T, d *deployment) {
		d.createSessions(sessions)
		d.fill(sessions, each)
		d.backUpAndRestore()
		for i := 0; i < sessions; i += sessions / samples {
			drain(d.node(i).connect(device(i), false), i, each)
		}
	})
}

func TestStartAndRestoreOf4GB(t *testing.T) {
	const sessions, each, samples = 200, 2000, 4
	eachSetup(t, func(_ *testing.T, d *deployment) {
		d.startWithTenTimes(sessions, each)
		d.backUpAndRestore()
		for i := 0; i < sessions; i += sessions / samples {
			drain(d.node(i).connect(device(i), false), i, each, 9*each)
		}
	})
}

func TestRestoreOfOneMessageForAll(t *testing.T) {
	const sessions, size = 200, 1_000_000
	eachSetup(t, func(t *testing.T, d *deployment) {
		d.createSessions(sessions)
		d.node(0).connect("pub", true).Publish(1, "all", string(payload(1, size)))
		before := d.stored().total()
		require.LessOrEqual(t, d.backUpAndRestore(), int64(1))
		require.Less(t, d.stored().total(), before+10, "the body is stored once")
		d.node(1).connect(device(7), false).ExpectPublish("all", string(payload(1, size)))
	})
}
