package streams_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

func limited(age time.Duration, bytes int64) func(int) streams.Config {
	s := readings
	s.MaxAge = age
	s.MaxBytes = bytes
	return configOf(s)
}

func TestTheOldestGoAtTheSize(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		const most = 200_000
		s.config = limited(0, most)
		s.start()
		s.fill(0, 5000, 50)
		time.Sleep(2 * time.Second)
		info := s.describe("")
		require.LessOrEqual(t, info.Bytes, int64(most))
		require.Greater(t, info.Bytes, int64(most*0.9))
		all := s.read(1, streams.Query{})
		require.Equal(t, numbers(5000-len(all), 5000, nil), payloads(all))
		require.Equal(t, numbers(5000-len(all), 5000, func(i int) bool { return i%50 == 7 }),
			payloads(s.read(2, streams.Query{Filter: "devices/7", Last: 1000})))

		var late []streams.Message
		gaps := 0
		for m, err := range s.history(1).Read(t.Context(), "readings", streams.Query{From: 1}) {
			if errors.Is(err, streams.ErrGone) && late == nil {
				gaps++
				continue
			}
			require.NoError(t, err)
			late = append(late, m)
		}
		require.Equal(t, 1, gaps)
		require.Equal(t, positions(all), positions(late))
		require.Empty(t, s.status(0))
		for node := range s.nodes() {
			require.Empty(t, s.broker(node).Metrics().Dropped, "that is no loss")
		}
	})
}

func TestPositionsGrowAfterAllMessagesAreGone(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.config = limited(time.Minute, 0)
		s.start()
		var last uint64
		requireGrown := func(payload string) {
			t.Helper()
			all := s.read(1, streams.Query{})
			require.Equal(t, []string{payload}, payloads(all))
			require.Greater(t, all[0].Position, last)
			last = all[0].Position
		}
		requireEmpty := func() {
			t.Helper()
			require.Empty(t, s.read(2, streams.Query{}))
			require.Empty(t, s.read(2, streams.Query{Last: 1}))
			time.Sleep(10 * time.Second)
			require.Less(t, s.describe("").Bytes, int64(500), "little more than a marker is left")
			s.restart()
		}
		s.publish(0, "devices/a", "too old"+strings.Repeat(".", 500))
		requireGrown("too old" + strings.Repeat(".", 500))
		time.Sleep(time.Minute + 10*time.Millisecond)
		requireEmpty()

		m := shoal.Message{TopicName: "devices/a", Payload: []byte("expires"), QoS: 1}
		m.Properties.MessageExpiryInterval = packets.Some(uint32(20))
		require.NoError(t, s.broker(1).Publish(t.Context(), m))
		requireGrown("expires")
		time.Sleep(20 * time.Second)
		requireEmpty()

		s.publish(0, "devices/a", "cleared")
		requireGrown("cleared")
		s.clear()
		requireEmpty()

		s.publish(0, "devices/a", "last")
		requireGrown("last")
	})
}

func TestOptionsOfTheBrokerChangeNoStream(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.config = configOf(streams.Stream{Name: "readings", Filters: []string{"devices/#", "+/0"}})
		s.options = func(*streams.Streams) []shoal.Option {
			return []shoal.Option{
				shoal.WithAnonymous(), shoal.WithDeliveryPerSubscription(),
				shoal.WithLimits(shoal.Limits{QueuedMessages: 10, WhenFull: shoal.QueueDropOldest}),
			}
		}
		s.start()
		s.fill(0, 300, 2)
		s.restart()
		s.fill(300, 600, 2)
		require.Equal(t, numbers(0, 600, nil), payloads(s.read(1, streams.Query{})))
		c := s.connect(1, packets.V5, clean("reader"))
		c.Subscribe(1, "$stream/readings")
		require.Equal(t, numbers(0, 600, nil), receive(c, 600))
	}, single, disks)
}

func TestARemovedStreamStaysUntilItIsDeleted(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 5, 1)
		_, err := streams.Delete(t.Context(), s.broker(1), "readings")
		require.ErrorIs(t, err, shoal.ErrInvalidArgument)
		require.ErrorContains(t, err, "remove that from the settings")

		s.config = configOf()
		s.restart()
		require.Contains(t, s.status(0), "shoalctl streams delete readings")
		s.config = configOf(readings)
		s.restart()
		require.Equal(t, numbers(0, 5, nil), payloads(s.read(1, streams.Query{})))

		s.config = configOf(streams.Stream{Name: "other", Filters: []string{"other"}})
		s.restart()
		bytes, err := streams.Delete(t.Context(), s.broker(1), "readings")
		require.NoError(t, err)
		require.Positive(t, bytes)
		require.Empty(t, s.status(0))
		_, err = streams.Delete(t.Context(), s.broker(1), "readings")
		require.ErrorIs(t, err, streams.ErrUnknown)
	})
}

func TestAReaderThatHasMissedNothingIsToldOfNoGap(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.config = limited(time.Minute, 0)
		s.start()
		s.publish(0, "devices/a", "read")
		next := s.read(0, streams.Query{})[0].Position + 1
		time.Sleep(2 * time.Minute)
		s.publish(0, "devices/a", "new")
		time.Sleep(10 * time.Second)
		require.Equal(t, []string{"new"}, payloads(s.read(0, streams.Query{From: next})))
		time.Sleep(time.Minute)
		require.ErrorIs(t, s.firstError(0, "readings", streams.Query{From: next}), streams.ErrGone)
	}, single)
}

// The marker that must follow the last message is refused too while the store is full.
func TestOldMessagesLeaveAFullStore(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	on(t, func(t *testing.T, s *system) {
		s.config = limited(time.Minute, 0)
		s.start()
		s.fill(0, 200, 1)
		s.store.Fill(true)
		time.Sleep(70 * time.Second)
		require.Less(t, s.describe("").Bytes, int64(500))
	}, shared)
}

func TestAStreamIsNoClient(t *testing.T) {
	longtest.SingleIfQuick(t)
	on(t, func(t *testing.T, s *system) {
		s.config = configOf(streams.Stream{Name: "readings", Filters: []string{"devices/#", "a/+", "b"}})
		s.with(shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{Subscriptions: 1}),
			shoal.WithCapabilities(shoal.Capabilities{NoWildcardSubscriptions: true}))
		s.start()
		s.fill(0, 5, 1)
		s.restart()
		s.fill(5, 10, 1)
		require.Equal(t, numbers(0, 10, nil), payloads(s.read(0, streams.Query{})))
		for node := range s.nodes() {
			require.Zero(t, s.broker(node).Metrics().QueuedMessages)
			require.Zero(t, s.broker(node).Metrics().QueuedBytes)
		}
	}, single, disks)
}

func TestOnlyThePublishersExpiryAppliesInAStream(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.config = limited(48*time.Hour, 0)
		s.with(shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{MessageExpiryMaximum: 5}))
		s.start()
		away := s.connect(1, packets.V5, persistent("away"))
		away.Subscribe(1, "devices/#")
		away.Disconnect()
		for node := range 3 {
			for payload, expiry := range map[string]packets.Optional[uint32]{
				"none": {}, "short": packets.Some(uint32(2)), "long": packets.Some(uint32(30)),
			} {
				m := shoal.Message{TopicName: "devices/1", Payload: []byte(payload), QoS: 1}
				m.Properties.MessageExpiryInterval = expiry
				require.NoError(t, s.broker(node).Publish(t.Context(), m))
			}
		}
		time.Sleep(10 * time.Second)
		require.ElementsMatch(t, []string{"none", "none", "none", "long", "long", "long"},
			payloads(s.read(1, streams.Query{})))
		s.connect(1, packets.V5, persistent("away")).ExpectNoMessage(time.Second)
		time.Sleep(25 * time.Second)
		s.restart()
		require.Equal(t, []string{"none", "none", "none"}, payloads(s.read(2, streams.Query{})))
	})
}
