package brokertest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// These tests change the clock of the whole process, so they do not run in parallel.

// queueCommands queues a message for the offline client "door" for each expiry, and retains one.
func queueCommands(t *testing.T, b *shoal.Broker, expiries ...time.Duration) {
	t.Helper()
	door, _ := connectWith(t, b, persistent("door", true))
	door.Subscribe(1, "door/#")
	door.Disconnect()
	for _, expiry := range expiries {
		m := shoal.Message{TopicName: "door/" + expiry.String(), QoS: 1, Retain: true, Payload: []byte("unlock")}
		m.Properties.MessageExpiryInterval = packets.Some(uint32(expiry.Seconds()))
		require.NoError(t, b.Publish(t.Context(), m))
	}
}

// requireOnlyCommand checks that only the command of one day is left, and for how long.
func requireOnlyCommand(t *testing.T, b *shoal.Broker, left time.Duration) {
	t.Helper()
	door, _ := connectWith(t, b, persistent("door", false))
	reader := connect(t, b, "reader")
	reader.Subscribe(0, "door/#")
	for _, m := range []*packets.Publish{door.Receive(), reader.Receive()} {
		require.Equal(t, "door/24h0m0s", m.TopicName)
		got := time.Duration(m.Properties.MessageExpiryInterval.Or(0)) * time.Second
		require.LessOrEqual(t, got, left)
		require.GreaterOrEqual(t, got, left-clock.Refresh)
	}
	reader.ExpectNoMessage(time.Second)
}

func TestExpiredMessageStaysExpiredAfterBootWithClockBehind(t *testing.T) {
	for _, ran := range []time.Duration{6 * time.Second, 95 * time.Second} {
		for _, behind := range []time.Duration{2 * time.Hour, 365 * 24 * time.Hour} {
			for _, killed := range []bool{false, true} {
				synctest.Test(t, func(t *testing.T) {
					defer clock.TestOffset.Store(0)
					store := memory.New()
					process := &run{Storage: store}
					b := start(t, shoal.WithStorage(process))
					queueCommands(t, b, ran-time.Second, 24*time.Hour)
					time.Sleep(ran)
					if killed {
						process.killed.Store(true)
					} else {
						stop(t, b)
					}

					clock.TestOffset.Store(int64(-behind))
					requireOnlyCommand(t, start(t, shoal.WithStorage(&run{Storage: store})), 24*time.Hour-ran)
				})
			}
		}
	}
}

// The clock is corrected after the boot, and the broker then restarts with the right clock.
func TestMessageExpiresInTimeAfterBootWithClockBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer clock.TestOffset.Store(0)
		store := memory.New()
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		queueCommands(t, b, time.Minute, 24*time.Hour)
		stop(t, b)

		clock.TestOffset.Store(int64(-2 * time.Hour))
		b = start(t, shoal.WithStorage(&run{Storage: store}))
		time.Sleep(20 * time.Second)
		clock.TestOffset.Store(0)
		time.Sleep(20 * time.Second)
		stop(t, b)
		time.Sleep(30 * time.Second)
		requireOnlyCommand(t, start(t, shoal.WithStorage(&run{Storage: store})), 24*time.Hour-70*time.Second)
	})
}

func TestMessageExpiresDuringSuspend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer clock.TestSuspended.Store(0)
		b := start(t, shoal.WithStorage(memory.New()))
		queueCommands(t, b, time.Minute, 24*time.Hour)
		clock.TestSuspended.Store(int64(time.Hour))
		requireOnlyCommand(t, b, 23*time.Hour)
	})
}
