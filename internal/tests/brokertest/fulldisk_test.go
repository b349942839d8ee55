//go:build integration

package brokertest

import (
	"bytes"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/badger"
	"github.com/shoalmq/shoal/storage/disk"
)

const smallDiskMiB = 60

// fullDisk is a broker on a small disk with offline clients, each of which has a topic.
type fullDisk struct {
	t        *testing.T
	b        *shoal.Broker
	disk     *testservers.Disk
	pub      *mqtttest.Client
	size     int
	sent     int
	accepted [4][]int
}

func onSmallDisks(t *testing.T, test func(f *fullDisk)) {
	t.Parallel()
	for name, open := range map[string]func(path string) shoal.Storage{
		"disk":   func(path string) shoal.Storage { return disk.Open(path) },
		"badger": func(path string) shoal.Storage { return badger.Open(path) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "badger" {
				longtest.Only(t, "badger takes seconds to give space back")
			}
			f := &fullDisk{t: t, disk: testservers.SmallDisk(t, smallDiskMiB), size: 20_000}
			// With its default limits, a queue would stop growing before the disk is full.
			f.b = start(t, shoal.WithStorage(open(filepath.Join(f.disk.Dir, "db"))), shoal.WithRefusalCodes(),
				shoal.WithLimits(shoal.Limits{QueuedBytes: 1 << 30}))
			for i := range f.accepted {
				subscribeAndLeave(t, f.b, fmt.Sprint("sub", i), 2, strconv.Itoa(i))
			}
			f.pub, _ = connectWith(t, f.b, persistent("pub", true))
			f.pub.Timeout = time.Minute
			test(f)
		})
	}
}

// publish sends messages without waiting in between, and returns how many were refused.
func (f *fullDisk) publish(n int, qos packets.QoS) (refused int) {
	var list []*packets.Publish
	for i := f.sent; i < f.sent+n; i++ {
		p := &packets.Publish{
			TopicName: strconv.Itoa(i % len(f.accepted)), QoS: qos, Payload: fmt.Appendf(nil, "%-*d", f.size, i),
		}
		f.pub.PublishAsync(p)
		list = append(list, p)
	}
	for _, p := range list {
		if code := f.pub.Published(p); code.IsError() {
			require.Equal(f.t, packets.QuotaExceeded, code)
			refused++
		} else {
			queue := &f.accepted[f.sent%len(f.accepted)]
			*queue = append(*queue, f.sent)
		}
		f.sent++
	}
	return refused
}

// drain checks that a client gets the accepted messages, and no others.
func (f *fullDisk) drain(i int) {
	c, _ := connectWith(f.t, f.b, persistent(fmt.Sprint("sub", i), false))
	c.Timeout = time.Minute
	for _, n := range f.accepted[i] {
		c.ExpectPublish(strconv.Itoa(i), fmt.Sprintf("%-*d", f.size, n))
	}
	c.ExpectQuiet()
	c.Disconnect()
	f.accepted[i] = nil
}

func (f *fullDisk) awaitRoom() {
	for end := time.Now().Add(time.Minute); f.publish(1, 1) > 0; time.Sleep(20 * time.Millisecond) {
		require.True(f.t, time.Now().Before(end), "messages are still refused")
	}
}

func (f *fullDisk) fill() {
	for first := f.sent; f.publish(1, 2)+f.publish(20, 1) == 0; {
		require.Less(f.t, (f.sent-first)*f.size, smallDiskMiB<<20)
	}
}

func TestBacklogFillsTheDisk(t *testing.T) {
	longtest.Only(t, "it fills and drains a disk twice")
	onSmallDisks(t, func(f *fullDisk) {
		f.fill()
		require.Greater(f.t, f.sent*f.size, 15<<20)
		live, _ := connectWith(f.t, f.b, persistent("live", true))
		live.Subscribe(1, "live")
		require.Equal(f.t, packets.Success, f.pub.Publish(1, "live", "a client that keeps up is served"))
		live.ExpectPublish("live", "a client that keeps up is served")
		for i := range 3 { // the last client stays away
			f.drain(i)
		}
		f.awaitRoom()
		f.fill()
		for i := range f.accepted {
			f.drain(i)
		}
	})
}

func TestAnotherProgramFillsTheDisk(t *testing.T) {
	onSmallDisks(t, func(f *fullDisk) {
		require.Zero(f.t, f.publish(40, 1)+f.publish(1, 2)+f.publish(1, 2))
		f.disk.Fill()
		f.fill()
		for i := range f.accepted {
			f.drain(i)
		}
		f.disk.Free()
		f.awaitRoom()
	})
}

func TestMessageThatIsLargerThanTheRoomOnTheDisk(t *testing.T) {
	onSmallDisks(t, func(f *fullDisk) {
		require.Equal(f.t, packets.QuotaExceeded, f.pub.Publish(1, "0", strings.Repeat("x", 30<<20)))
		require.Zero(f.t, f.publish(4, 1))
		f.drain(0)
	})
}

// problems returns those in the status of the broker.
func (f *fullDisk) problems() string {
	status, err := f.b.ClusterStatus(f.t.Context())
	require.NoError(f.t, err)
	return strings.Join(status.Problems, "\n")
}

// fillUntilReported calls publish until the status has a problem. One refusal is not enough, since
// the store gets some space back when it deletes a log.
func (f *fullDisk) fillUntilReported(publish func()) {
	problems := f.problems()
	require.Empty(f.t, problems)
	for first := f.sent; problems == ""; problems = f.problems() {
		require.Less(f.t, (f.sent-first)*f.size, 10*smallDiskMiB<<20, "the status has no problem")
		publish()
	}
	require.Contains(f.t, problems, "has no space")
}

func (f *fullDisk) awaitNoProblem() {
	require.Eventually(f.t, func() bool { return f.problems() == "" }, timelimit.Of(time.Minute), 20*time.Millisecond)
}

func TestStatusOfADiskThatABacklogFills(t *testing.T) {
	onSmallDisks(t, func(f *fullDisk) {
		require.Zero(f.t, f.publish(4, 1))
		require.InDelta(f.t, 25<<20, f.b.Metrics().BacklogLimit, 20<<20, "an alert can come in time")
		f.fillUntilReported(func() { f.publish(20, 1) })
		for i := range f.accepted {
			f.drain(i)
		}
		f.awaitNoProblem()
	})
}

func TestStatusOfADiskThatRetainedMessagesFill(t *testing.T) {
	onSmallDisks(t, func(f *fullDisk) {
		retain := func(n, size int) error {
			return f.b.Publish(f.t.Context(), shoal.Message{
				TopicName: fmt.Sprint("r/", n), QoS: 1, Retain: true, Payload: make([]byte, size),
			})
		}
		f.fillUntilReported(func() {
			require.NoError(f.t, retain(f.sent, f.size), "the status has the problem before a refusal")
			f.sent++
		})
		for n := range f.sent {
			require.NoError(f.t, retain(n, 0))
		}
		f.awaitNoProblem()
	})
}

// The disk has space for the copy of the file, but not for its contents as
// well.
func TestRestoreOntoADiskThatIsTooSmall(t *testing.T) {
	t.Parallel()
	small := testservers.SmallDisk(t, 40)
	from := start(t)
	subscribeAndLeave(t, from, "sub", 1, "t")
	for range 250 {
		require.NoError(t, from.Publish(t.Context(),
			shoal.Message{TopicName: "t", QoS: 1, Payload: make([]byte, 100_000)}))
	}
	var file bytes.Buffer
	_, err := from.Backup(t.Context(), &file, shoal.BackupOptions{})
	require.NoError(t, err)

	to := start(t, shoal.WithStorage(disk.Open(filepath.Join(small.Dir, "db"))))
	_, err = to.Restore(t.Context(), &file, shoal.BackupOptions{TempDir: small.Dir})
	require.ErrorContains(t, err, "the disk is full")
	require.ErrorContains(t, err, "-restore")
}
