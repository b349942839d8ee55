//go:build integration

package durability_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// Each queue is full, and a part of it has just expired. That part, and no more, is space for new
// messages [MQTT-3.3.2-5].
func TestExpiredMessagesLeaveTheirRoom(t *testing.T) {
	const limit = 100
	for name, c := range map[string]struct {
		expires  func(i int) bool
		filter   string
		accepted int
	}{
		"all":        {func(int) bool { return true }, "t", limit},
		"the middle": {func(i int) bool { return i%10 == 5 }, "t", limit / 10},
		"of a group": {func(int) bool { return true }, "$share/g/t", limit},
	} {
		t.Run(name, func(t *testing.T) {
			inEachPlace(t, func(t *testing.T, s *simulation) {
				s.leave(0, "sub", 1, c.filter)
				s.leave(0, "other", 1, "other")
				// The search for this message is followed by a pause, in which the others expire.
				s.publish(1, "other", 0, 20, func(int) int { return 9 })
				time.Sleep(100 * time.Millisecond)
				var want []int
				s.publish(1, "t", 0, limit, func(i int) int {
					if c.expires(i) {
						return 9
					}
					return 0
				})
				time.Sleep(9 * time.Second)
				s.publish(1, "t", limit, 2*limit, nil)
				settle()
				want = append(slices.DeleteFunc(between(0, limit), c.expires),
					between(limit, limit+c.accepted)...)
				require.Equal(t, want, receive(t, s.connect(2, "sub")))
			}, shoal.WithLimits(shoal.Limits{QueuedMessages: limit}))
		})
	}
}

func TestExpiredMessagesLeaveTheirRoomToOtherSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := shoal.New(shoal.WithAnonymous(),
			shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: 50_000}))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
		s := &simulation{t: t, single: b}
		s.leave(0, "first", 1, "first")
		s.leave(0, "second", 1, "second")
		s.publish(1, "first", 0, 200, func(int) int { return 5 })
		time.Sleep(7 * time.Second)
		s.publish(1, "second", 0, 50, nil)
		require.Equal(t, between(0, 50), receive(t, s.connect(0, "second")))
	})
}

const longQueue = 2500

func TestLongQueuesAreReadInPages(t *testing.T) {
	odd := func(i int) bool { return i%2 == 1 }
	for name, change := range map[string]func(t *testing.T, s *simulation) (left []int){
		"expiry": func(*testing.T, *simulation) []int {
			time.Sleep(time.Minute)
			return slices.DeleteFunc(between(0, longQueue), odd)
		},
		"clear": func(t *testing.T, s *simulation) []int {
			n, err := s.broker(1).ClearQueue(t.Context(), "sub")
			require.NoError(t, err)
			require.Equal(t, longQueue, n)
			return nil
		},
		"end": func(t *testing.T, s *simulation) []int {
			require.NoError(t, s.broker(1).DeleteSession(t.Context(), "sub"))
			settle()
			require.EqualValues(t, longQueue, s.broker(0).Metrics().Dropped[shoal.DropSessionEnded])
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			inEachPlace(t, func(t *testing.T, s *simulation) {
				s.leave(0, "sub", 1, "t")
				s.publish(1, "t", 0, longQueue, func(i int) int { return i % 2 * 30 })
				settle()
				left := change(t, s)
				require.Equal(t, len(left), s.broker(0).Metrics().QueuedMessages)
				s.requirePages()
				if s.cluster != nil { // the store has the change too
					s.cluster.Kill(0)
					settle()
				}
				require.Equal(t, left, receive(t, s.connect(2, "sub")))
			})
		})
	}
}

// Guarantee 7. The member also has messages of its own between those of its group, which stay.
func TestLongQueueOfAMemberGoesToAnother(t *testing.T) {
	for _, how := range []string{"away", "fails over", "ends"} {
		t.Run(how, func(t *testing.T) {
			inEachPlace(t, func(t *testing.T, s *simulation) {
				const messages, part = 1500, 300
				s.leave(0, "first", 2, "$share/g/work", "own")
				for from := 0; from < messages; from += part {
					s.publish(2, "work", from, from+part, nil)
					s.publish(1, "own", from/part, from/part+1, nil)
				}
				settle()
				owner := s.broker(0)
				if how == "fails over" && s.cluster != nil {
					s.cluster.Kill(0)
					settle()
					owner = s.broker(1)
					if owner.Metrics().QueuedMessages == 0 {
						owner = s.broker(2)
					}
				}
				require.Greater(t, owner.Metrics().BacklogBytes, int64(messages*300), "paged")
				second := s.connect(2, "second")
				second.Subscribe(2, "$share/g/work")
				own := between(0, messages/part)
				if how == "ends" {
					require.NoError(t, s.broker(1).DeleteSession(t.Context(), "first"))
					own = nil
				}
				got := receive(t, second)
				slices.Sort(got)
				require.Equal(t, between(0, messages), got, fmt.Sprint(len(got), " messages"))
				s.requirePages()
				require.Equal(t, own, receive(t, s.connect(1, "first")))
			})
		})
	}
}

// The member returns while its queue is being given to another one. Each message arrives once.
func TestMemberReturnsDuringARedelivery(t *testing.T) {
	inEachPlace(t, func(t *testing.T, s *simulation) {
		const group = "$share/g/work"
		s.leave(0, "first", 2, group)
		s.publish(packets.QoS(2), "work", 0, longQueue, nil)
		settle()
		second := s.connect(1, "second")
		second.Subscribe(2, group)
		var reader sync.WaitGroup
		var got []int
		reader.Go(func() { got = receive(t, second) })
		time.Sleep(5 * time.Millisecond)
		all := receive(t, s.connect(2, "first"))
		reader.Wait()
		all = append(all, got...)
		slices.Sort(all)
		require.Equal(t, between(0, longQueue), all)
	})
}

// The end of the offline member's queue is still in memory when another member
// subscribes.
func TestBacklogOfAMemberIsPassedOnInOrder(t *testing.T) {
	for _, qos := range []packets.QoS{1, 2} {
		t.Run(fmt.Sprint("QoS", qos), func(t *testing.T) {
			inEachPlace(t, func(t *testing.T, s *simulation) {
				const group, paged, all = "$share/g/work", 1200, 1203
				s.leave(0, "first", qos, group)
				second := s.connect(2, "second")
				s.publish(qos, "work", 0, paged, nil)
				settle()
				s.publish(qos, "work", paged, all, nil)
				second.Subscribe(qos, group)
				require.Equal(t, between(0, all), receive(t, second))
			})
		})
	}
}
