package brokertest

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// A fleet has enough offline devices for a message to be a broadcast. Each second message is large
// enough to share its body, and the first device gets a message in between.
const fleetDevices, fleetMessages = 64, 40

func deviceID(i int) string { return "device" + strconv.Itoa(i) }

func fleetPayload(i int) string { return strconv.Itoa(i) + strings.Repeat(" ", i%2*300) }

// startFleet returns a broker whose devices wait for messages that expire after an hour.
func startFleet(t *testing.T, store shoal.Storage) *shoal.Broker {
	t.Helper()
	b := start(t, shoal.WithStorage(&run{Storage: store}))
	for i := range fleetDevices {
		connect := persistent(deviceID(i), true)
		connect.Properties.SessionExpiryInterval = packets.Some(uint32(1 << 20))
		c, _ := connectWith(t, b, connect)
		c.Subscribe(1, "all", deviceID(i))
		c.Disconnect()
	}
	time.Sleep(5 * time.Second) // the sessions fall asleep
	for i := range fleetMessages {
		for _, topic := range []string{"all", deviceID(0)} {
			m := shoal.Message{TopicName: topic, QoS: 1, Payload: []byte(fleetPayload(i))}
			m.Properties.MessageExpiryInterval = packets.Some(uint32(3600))
			require.NoError(t, b.Publish(t.Context(), m))
		}
	}
	return b
}

func drainDevice(t *testing.T, b *shoal.Broker, connect *packets.Connect) {
	t.Helper()
	c, _ := connectWith(t, b, connect)
	for i := range fleetMessages {
		c.ExpectPublish("all", fleetPayload(i))
		if connect.ClientID == deviceID(0) {
			c.ExpectPublish(deviceID(0), fleetPayload(i))
		}
	}
	c.ExpectQuiet()
	c.Disconnect()
}

func requireStoredOnce(t *testing.T, store shoal.Storage) {
	t.Helper()
	require.Equal(t, 3, countEntries(t, store, "session/device1"), "two subscriptions and a position")
	require.Equal(t, fleetMessages, countEntries(t, store, "broadcasts"))
}

func TestBroadcastIsStoredOnceUntilTheLastSessionIsDone(t *testing.T) {
	last := deviceID(fleetDevices - 1)
	for name, end := range map[string]func(t *testing.T, b *shoal.Broker, id string){
		"delivered": func(t *testing.T, b *shoal.Broker, id string) {
			drainDevice(t, b, persistent(id, false))
		},
		"resumed until the disconnect": func(t *testing.T, b *shoal.Broker, id string) {
			drainDevice(t, b, &packets.Connect{ClientID: id})
		},
		"clean start": func(t *testing.T, b *shoal.Broker, id string) {
			connectWith(t, b, persistent(id, true))
		},
		"cleared": func(t *testing.T, b *shoal.Broker, id string) {
			_, err := b.ClearQueue(t.Context(), id)
			require.NoError(t, err)
		},
		"expired": func(_ *testing.T, _ *shoal.Broker, id string) {
			if id == last {
				time.Sleep(61 * time.Minute)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := memory.New()
				b := startFleet(t, store)
				requireStoredOnce(t, store)
				for i := range fleetDevices - 1 {
					end(t, b, deviceID(i))
				}
				time.Sleep(20 * time.Second)
				require.Equal(t, fleetMessages, countEntries(t, store, "broadcasts"))
				stop(t, b)
				b = start(t, shoal.WithStorage(&run{Storage: store}))
				end(t, b, last)
				time.Sleep(20 * time.Second)
				require.Zero(t, countEntries(t, store, "broadcasts"))
				require.Zero(t, countEntries(t, store, "bodies"))
				require.LessOrEqual(t, countEntries(t, store, "session/"+last), 4)
				require.Zero(t, b.Metrics().QueuedBytes)
			})
		})
	}
}

// A backup has an entry for each session and broadcast.
func TestRestoredBroadcastsShareTheirBodies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var backup bytes.Buffer
		_, err := startFleet(t, memory.New()).Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		store := memory.New()
		b := start(t, shoal.WithStorage(&run{Storage: store}))
		_, err = b.Restore(t.Context(), bytes.NewReader(backup.Bytes()), shoal.BackupOptions{})
		require.NoError(t, err)
		require.Equal(t, fleetMessages/2, countEntries(t, store, "bodies"))
		drainDevice(t, b, persistent(deviceID(0), false))
		drainDevice(t, b, persistent(deviceID(1), false))
	})
}

// unpaged is a store that the broker reads only while it starts.
type unpaged struct{ shoal.Storage }

func (unpaged) Close() error { return nil }

func TestBroadcastsOpenInAStoreThatIsNoLongerPaged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		stop(t, startFleet(t, store))
		for i := range 2 {
			b := start(t, shoal.WithStorage(unpaged{store}))
			drainDevice(t, b, persistent(deviceID(i), false))
			time.Sleep(10 * time.Second)
			stop(t, b)
		}
		requireStoredOnce(t, store)
	})
}

func TestOwnMessageOfADeviceWaitsBehindItsBroadcasts(t *testing.T) {
	const missed, flood = 100, 70
	for name, c := range map[string]struct {
		own, limit int
		copies     bool
	}{
		"a few":          {own: 3},
		"a flood":        {own: flood, copies: true},
		"a shared limit": {own: 3, limit: 1 << 30, copies: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := memory.New()
				b := startFleet(t, store)
				require.NoError(t, b.SetTotalLimits(shoal.TotalLimits{QueuedBytes: int64(c.limit)}))
				id := deviceID(1)
				topics := slices.Concat(slices.Repeat([]string{"all"}, missed-fleetMessages),
					slices.Repeat([]string{id}, c.own), []string{"all"})
				for i, topic := range topics {
					m := shoal.Message{TopicName: topic, QoS: 1, Payload: []byte(strconv.Itoa(i))}
					require.NoError(t, b.Publish(t.Context(), m))
				}
				require.Equal(t, c.copies, countEntries(t, store, "session/"+id) > missed)
				info, err := b.Client(t.Context(), id, shoal.ClientOptions{})
				require.NoError(t, err)
				require.Equal(t, fleetMessages+len(topics), info.Queued)

				stop(t, b)
				b = start(t, shoal.WithStorage(&run{Storage: store}))
				device, _ := connectWith(t, b, persistent(id, false))
				for i := range fleetMessages {
					device.ExpectPublish("all", fleetPayload(i))
				}
				for i, topic := range topics {
					device.ExpectPublish(topic, strconv.Itoa(i))
				}
				device.ExpectQuiet()
			})
		})
	}
}
