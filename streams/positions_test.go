package streams_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

// after returns what a client gets that only remembers the position of its last message.
func (s *system) after(node int, position uint64) []string {
	c := s.connect(node, packets.V5, clean("remembers"))
	c.Subscribe(1, fmt.Sprintf("$stream/readings/$from=%d/#", position+1))
	return drain(c)
}

func TestPositionsAfterTheNewestMessagesExpireDuringAStop(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		m := shoal.Message{TopicName: "devices/0", QoS: 1}
		m.Properties.MessageExpiryInterval = packets.Some(uint32(60))
		for range 20 {
			require.NoError(t, s.broker(0).Publish(t.Context(), m))
		}
		all := s.read(0, streams.Query{})
		require.NoError(t, s.single.Shutdown(t.Context()))
		time.Sleep(2 * time.Minute)
		s.startSingle()
		time.Sleep(5 * time.Second)
		require.Less(t, s.describe("").Bytes, int64(300))
		s.restart()
		s.fill(0, 30, 1)
		require.Equal(t, numbers(0, 30, nil), s.after(0, all[19].Position))
		require.Equal(t, numbers(0, 30, nil), s.after(0, all[0].Position), "expiry is no gap")
	}, single)
}

func TestPositionsOfAStreamThatIsDeclaredAnew(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 20, 1)
		last := s.read(0, streams.Query{Last: 1})[0].Position
		s.config = configOf()
		s.restart()
		_, err := streams.Delete(t.Context(), s.broker(0), "readings")
		require.NoError(t, err)
		s.config = configOf(readings)
		s.restart()
		s.fill(0, 30, 1)
		require.Equal(t, append([]string{"gap"}, numbers(0, 30, nil)...), s.after(1, last))
	})
}

func TestTheStoreAndTheNodeOfAStreamFailTogether(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 200, 1)
		before := s.read(0, streams.Query{})
		time.Sleep(2 * time.Second)
		owner := s.owner(0)
		c := s.connect(owner+1, packets.V5, clean("publisher"))
		s.cluster.Kill(owner)
		s.store.Empty()
		var accepted []string
		for i := range 600 {
			if !c.Connected() {
				c = s.connect(owner+1, packets.V5, clean("publisher"))
			}
			if !c.Publish(1, "devices/0", fmt.Sprint(i)).IsError() {
				accepted = append(accepted, fmt.Sprint(i))
			}
			time.Sleep(50 * time.Millisecond)
		}
		require.Greater(t, len(accepted), 300)
		require.Equal(t, append([]string{"gap"}, accepted...), s.after(owner+2, before[100].Position))
		require.Equal(t, accepted, s.after(owner+2, before[199].Position))
	}, shared)
}

func TestTheStoreLosesTheMiddleOfAStream(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	engine.PageSmallSharedBacklogs.Store(true)
	defer engine.PageSmallSharedBacklogs.Store(false)
	on(t, func(t *testing.T, s *system) {
		s.with(shoal.WithAnonymous(), shoal.WithBacklogWindow(4))
		s.start()
		s.fill(0, 20, 40)
		time.Sleep(2 * time.Second)
		goBack := s.store.Backup()
		s.fill(20, 6000, 40)
		time.Sleep(30 * time.Second) // the messages leave memory
		whole := s.describe("").Bytes
		goBack()
		time.Sleep(30 * time.Second)
		s.fill(6000, 6020, 40)
		for filter, every := range map[string]int{"#": 1, "devices/0": 40} {
			c := s.connect(1, packets.V5, clean("reader"))
			c.Subscribe(1, "$stream/readings/"+filter)
			keep := func(i int) bool { return i%every == 0 }
			want := slices.Concat(numbers(0, 20, keep), []string{"gap"}, numbers(6000, 6020, keep))
			require.Equal(t, want, slices.Compact(drain(c)))
		}
		require.Less(t, s.describe("").Bytes, whole/10)
	}, shared)
}

func TestAReaderIsToldThatAnOperatorHasClearedTheStream(t *testing.T) {
	longtest.SingleIfQuick(t)
	for _, pause := range []time.Duration{0, 5 * time.Second} {
		on(t, func(t *testing.T, s *system) {
			s.start()
			s.fill(0, 30, 1)
			first := s.read(0, streams.Query{})[0].Position
			s.restart()
			s.clear()
			time.Sleep(pause)
			s.fill(30, 33, 1)
			time.Sleep(pause)
			require.Equal(t, []string{"gap", "30", "31", "32"}, s.after(1, first))
		}, single, disks)
	}
}

// A reader that asks for the oldest message is told of no gap before its first one. After that it is,
// however soon it returns.
func TestAReaderThatHasJustBegunIsToldOfAGap(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 30, 1)
		c := s.connect(0, packets.V5, window(persistent("reader"), 1))
		c.Subscribe(1, "$stream/readings/#")
		require.Equal(t, numbers(0, 10, nil), receive(c, 10))
		c.Disconnect()
		time.Sleep(100 * time.Millisecond)
		s.clear()
		s.fill(30, 31, 1)
		got := drain(s.connect(0, packets.V5, persistent("reader")))
		require.Equal(t, []string{"gap", "30"}, slices.DeleteFunc(got, func(m string) bool { return m == "10" }))
	}, single)
}

// What the store has lost must not push out the messages that come afterwards.
func TestLostMessagesTakeNoRoom(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	engine.PageSmallSharedBacklogs.Store(true)
	defer engine.PageSmallSharedBacklogs.Store(false)
	on(t, func(t *testing.T, s *system) {
		s.config = limited(0, 100_000)
		s.with(shoal.WithAnonymous(), shoal.WithBacklogWindow(4))
		s.start()
		s.fill(0, 600, 1)
		time.Sleep(30 * time.Second) // the messages leave memory
		s.store.Empty()
		time.Sleep(10 * time.Second)
		s.fill(1000, 1400, 1)
		time.Sleep(5 * time.Second)
		got := payloads(s.read(0, streams.Query{Since: time.Now().Add(-10 * time.Second)}))
		require.Equal(t, numbers(1000, 1400, nil), got)
	}, shared)
}

// A reader can open a history again whose keeper has ended, while the broker stops or after a move
// has failed. The messages keep their positions, or all readers would get them once more.
func TestAHistoryThatIsOpenedAgainKeepsItsPositions(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		for round := range 2 {
			s.fill(3*round, 3*round+3, 1)
			before := positions(s.read(0, streams.Query{}))
			require.Len(t, before, 3*round+3)
			again, err := streams.PositionsAfresh(t.Context(), s.history(0), "readings")
			require.NoError(t, err)
			require.Equal(t, before, again)
			s.restart()
			require.Equal(t, before, positions(s.read(0, streams.Query{})))
		}
	}, single)
}
