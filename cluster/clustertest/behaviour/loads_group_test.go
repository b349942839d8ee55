package behaviour_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// workers connects one member of a group to each node.
func (s *loadSite) workers(qos packets.QoS, perMessage ...time.Duration) (list []*peer) {
	for i, d := range perMessage {
		list = append(list, s.subscriber(i, fmt.Sprint("worker", i), "$share/g/t", qos, d))
	}
	return list
}

func requireEachOnce(t *testing.T, n int, workers []*peer) {
	t.Helper()
	all := make(map[uint32]int)
	for _, w := range workers {
		w.mu.Lock()
		for number, times := range w.seen {
			all[number] += times
		}
		w.mu.Unlock()
	}
	for number := range uint32(n) {
		require.Equal(t, 1, all[number], "message %d", number)
	}
}

func TestGroupSharesEvenly(t *testing.T) {
	for qos := range packets.QoS(3) {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, s *loadSite) {
				workers := s.workers(qos, 0, 0, 0)
				s.publish("pub", load{qos: qos, messages: 900, size: 10, window: 100})
				await(t, 900, time.Second, workers...)
				for _, w := range workers {
					require.EqualValues(t, 300, w.received.Load())
				}
			})
		})
	}
}

func TestLocalFirstStaysOnTheNode(t *testing.T) {
	onOneAndThree(t, func(t *testing.T, s *loadSite) {
		workers := s.workers(1, 0, 0, 0)
		s.publish("pub", load{qos: 1, messages: 300, size: 10, window: 100})
		await(t, 300, time.Second, workers...)
		require.EqualValues(t, 100*len(s.brokers), workers[0].received.Load())
	}, shoal.WithSharedStrategy(shoal.SharedLocalFirst))
}

func TestHungMemberGetsOnlyItsWindow(t *testing.T) {
	for name, l := range map[string]load{
		"burst":  {qos: 1, messages: 3000, size: 10, window: 100},
		"steady": {qos: 1, messages: 600, size: 10, window: 20, every: 5 * time.Millisecond},
		"QoS 2":  {qos: 2, messages: 900, size: 10, window: 100},
	} {
		for _, hung := range longtest.Some(t, 1, []int{0, 1}) {
			t.Run(fmt.Sprintf("%s, on node %d", name, hung), func(t *testing.T) {
				onOneAndThree(t, func(t *testing.T, s *loadSite) {
					times := make([]time.Duration, 3)
					times[hung] = never
					workers := s.workers(l.qos, times...)
					s.publish("pub", l)
					await(t, l.messages, 5*time.Second, workers...)
					require.EqualValues(t, 20, workers[hung].received.Load())
					requireEachOnce(t, l.messages, workers)
				})
			})
		}
	}
}

// A member whose jobs take longer than a stall takes part again after each of them.
func TestMemberWithLongJobsGetsWhatItCanDo(t *testing.T) {
	longtest.SingleIfQuick(t)
	onOneAndThree(t, func(t *testing.T, s *loadSite) {
		workers := s.workers(1, 0, 3*time.Second, 0)
		l := load{qos: 1, messages: 1000, size: 10, window: 20, every: 10 * time.Millisecond}
		s.publish("pub", l)
		await(t, l.messages, 75*time.Second, workers...)
		require.Greater(t, workers[1].received.Load(), int64(21), "it must get more than its first window")
		requireEachOnce(t, l.messages, workers)
	})
}

// If all members stall, all stay busy, and QoS 0 messages still reach one.
func TestSlowMembersShareABacklog(t *testing.T) {
	onOneAndThree(t, func(t *testing.T, s *loadSite) {
		const job = 3 * time.Second
		var workers []*peer
		for i := range 2 {
			workers = append(workers, s.subscriber(1+i, fmt.Sprint("worker", i), "$share/g/t", 1, job))
		}
		s.publish("pub", load{qos: 1, messages: 80, size: 10, window: 100})
		time.Sleep(2500 * time.Millisecond)
		s.publish("other", load{qos: 0, messages: 4, size: 10})
		await(t, 84, 140*time.Second, workers...)
		require.Zero(t, s.dropped())
	})
}

// Each group has its own turn, even if many get the same messages.
func TestManyGroupsShareEvenly(t *testing.T) {
	onOneAndThree(t, func(t *testing.T, s *loadSite) {
		var workers []*peer
		for i := range 80 {
			workers = append(workers,
				s.subscriber(i%2, fmt.Sprint("worker", i), fmt.Sprintf("$share/g%d/t", i/2*37), 1, 0))
		}
		s.publish("pub", load{qos: 1, messages: 10, size: 10, window: 1})
		await(t, 400, time.Second, workers...)
		for _, w := range workers {
			require.EqualValues(t, 5, w.received.Load())
		}
	})
}
