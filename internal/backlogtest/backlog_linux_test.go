package backlogtest

import (
	"encoding/binary"
	"flag"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/mqtttest"
	"github.com/shoalmq/shoal/internal/programtest"
	"github.com/shoalmq/shoal/packets"
)

var (
	program    = flag.String("program", "", "path of cmd/shoal; without it, nothing is measured")
	storageWay = flag.String("storage-way", "1", "1 for bolt, 2 for badger")
)

// broker is a process of the program.
type broker struct {
	t         *testing.T
	dir, addr string
	cmd       *exec.Cmd
}

func newBroker(t *testing.T) *broker {
	if *program == "" {
		t.Skip("run by make backlog")
	}
	b := &broker{t: t, dir: t.TempDir(), addr: fmt.Sprint("127.0.0.1:", programtest.FreePorts(t, 1)[0])}
	b.start()
	t.Cleanup(b.kill)
	return b
}

func (b *broker) start() {
	b.cmd = exec.CommandContext(b.t.Context(), *program, "-tcp", b.addr, "-ws", "", "-http", "",
		"-data-dir", b.dir, "-storage-way", *storageWay)
	require.NoError(b.t, b.cmd.Start())
	require.Eventually(b.t, func() bool {
		conn, err := new(net.Dialer).DialContext(b.t.Context(), "tcp", b.addr)
		return err == nil && conn.Close() == nil
	}, 5*time.Minute, 10*time.Millisecond)
	b.connect("ready", true).Disconnect()
}

func (b *broker) kill() {
	_ = b.cmd.Process.Kill() // it may have ended with the test
	_ = b.cmd.Wait()
}

func (b *broker) connect(id string, clean bool) *mqtttest.Client {
	conn, err := new(net.Dialer).DialContext(b.t.Context(), "tcp", b.addr)
	require.NoError(b.t, err)
	c := mqtttest.New(b.t, conn, packets.V311)
	c.Timeout = 5 * time.Minute
	c.Connect(&packets.Connect{ClientID: id, CleanStart: clean})
	return c
}

var anonymous = regexp.MustCompile(`RssAnon:\s*(\d+) kB`)

// megabytes returns the anonymous resident memory, and the space of the files.
func (b *broker) megabytes() (memory, disk int64) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.cmd.Process.Pid))
	require.NoError(b.t, err)
	memory, err = strconv.ParseInt(string(anonymous.FindSubmatch(status)[1]), 10, 64)
	require.NoError(b.t, err)
	require.NoError(b.t, filepath.Walk(b.dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil { // otherwise the file has just been deleted
			disk += info.Sys().(*syscall.Stat_t).Blocks * 512
		}
		return nil
	}))
	return memory * 1024 / 1e6, disk / 1e6
}

func (b *broker) report(when string) {
	memory, disk := b.megabytes()
	b.t.Logf("%s: %d MB of memory, %d MB on disk", when, memory, disk)
}

func device(i int) string { return fmt.Sprint("device", i) }

func (b *broker) createSessions(n int) {
	for i := range n {
		c := b.connect(device(i), false)
		c.Subscribe(1, device(i), "all")
		c.Disconnect()
	}
}

func payload(number, size int) []byte {
	return binary.BigEndian.AppendUint32(make([]byte, size-4, size), uint32(number))
}

// fill publishes messages of 1 kB to the sessions in turn, with 1,000 unacknowledged.
func (b *broker) fill(sessions, each int) {
	const window = 1000
	c := b.connect("pub", true)
	for i := range sessions*each + window {
		if i >= window {
			c.Expect(packets.TypePubAck)
		}
		if i < sessions*each {
			c.Send(&packets.Publish{
				TopicName: device(i % sessions), QoS: 1, PacketID: uint16(i%65535 + 1),
				Payload: payload(i/sessions, 1000),
			})
		}
	}
}

// drain reads the queue of every step-th session, and checks its order.
func (b *broker) drain(sessions, step, each int) {
	for i := 0; i < sessions; i += step {
		c := b.connect(device(i), false)
		for n := range each {
			c.ExpectPublish(device(i), string(payload(n, 1000)))
		}
		c.ExpectQuiet()
		c.Disconnect()
	}
}

func TestAbsentSessions(t *testing.T) {
	for _, sessions := range []int{200, 2000} {
		t.Run(fmt.Sprint(sessions), func(t *testing.T) {
			b := newBroker(t)
			b.createSessions(sessions)
			began := time.Now()
			b.fill(sessions, 2000)
			b.report(fmt.Sprintf("%d MB published in %.0f s", 2*sessions, time.Since(began).Seconds()))
			b.kill()
			began = time.Now()
			b.start()
			b.report(fmt.Sprintf("started after kill -9 in %.1f s", time.Since(began).Seconds()))
			b.drain(sessions, sessions/20, 2000)
		})
	}
}

func TestOneLargeMessageForAll(t *testing.T) {
	const sessions, size = 2000, 256_000
	b := newBroker(t)
	b.createSessions(sessions)
	other, pub := b.connect("other", false), b.connect("pub", true)
	other.Subscribe(1, "other")
	var longest time.Duration
	var echo sync.WaitGroup
	echo.Go(func() {
		for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
			began := time.Now()
			other.Publish(1, "other", "m")
			other.ExpectPublish("other", "m")
			longest = max(longest, time.Since(began))
		}
	})
	pub.Publish(1, "all", string(payload(1, size)))
	echo.Wait()
	b.report(fmt.Sprintf("another client waited %v at most", longest.Round(time.Millisecond)))
	b.kill()
	b.start()
	for i := 0; i < sessions; i += 100 {
		b.connect(device(i), false).ExpectPublish("all", string(payload(1, size)))
	}
}

func TestDiskOverTenRounds(t *testing.T) {
	b := newBroker(t)
	b.createSessions(50)
	for round := range 10 {
		b.fill(50, 2000)
		b.report(fmt.Sprintf("round %d, 100 MB waiting", round+1))
		b.drain(50, 1, 2000)
		b.connect("other", false).Subscribe(1, "other") // writes the deletions too
		b.report(fmt.Sprintf("round %d, drained", round+1))
	}
}
