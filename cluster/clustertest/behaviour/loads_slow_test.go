package behaviour_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// shortQueue is full after a few seconds, which saves the tests memory and time.
func shortQueue(policy shoal.QueuePolicy) shoal.Option {
	return shoal.WithLimits(shoal.Limits{QueuedMessages: 200, WhenFull: policy})
}

// steady offers 200 messages a second, for 15 s.
var steady = load{qos: 1, messages: 3000, size: 100, window: 20, every: 5 * time.Millisecond}

func TestSlowSubscriberPaysAlone(t *testing.T) {
	for _, nodes := range longtest.Some(t, 1, [][2]int{{0, 0}, {0, 1}, {1, 0}, {1, 1}, {1, 2}}) {
		t.Run(fmt.Sprintf("slow on node %d, healthy on %d", nodes[0], nodes[1]), func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, s *loadSite) {
				s.subscriber(nodes[0], "slow", "t", 1, 50*time.Millisecond)
				healthy := s.subscriber(nodes[1], "healthy", "t", 1, 0)
				began := time.Now()
				s.publish("pub", steady)
				require.Less(t, time.Since(began), 21*time.Second)
				await(t, steady.messages, time.Second, healthy)
				require.Regexp(t, `no longer wait for a slow subscriber.*client_id=slow`, s.log.String())
				require.NotContains(t, s.log.String(), "client_id=healthy")
			}, shortQueue(shoal.QueueWait))
		})
	}
}

// The log names a subscriber for which nobody waits, even while its burst allowance prevents drops.
func TestVerySlowSubscriberIsNamed(t *testing.T) {
	longtest.Only(t, "minutes of virtual time")
	onOneAndThree(t, func(t *testing.T, s *loadSite) {
		s.subscriber(1, "slow", "t", 1, 500*time.Millisecond)
		healthy := s.subscriber(2, "healthy", "t", 1, 0)
		l := load{qos: 1, messages: 240, size: 500_000, window: 20, every: 20 * time.Millisecond}
		s.publish("pub", l)
		await(t, l.messages, time.Second, healthy)
		require.Zero(t, s.dropped())
		require.Regexp(t, `no longer wait for a slow subscriber.*client_id=slow`, s.log.String())
	})
}

func TestSlowSubscriptionOfTheProgramPaysAlone(t *testing.T) {
	onOneAndThree(t, func(t *testing.T, s *loadSite) {
		slow, err := s.brokers[0].Subscribe(t.Context(), []string{"t"},
			shoal.SubscribeOptions{QoS: 1, Buffer: 200})
		require.NoError(t, err)
		s.clients.Go(func() {
			for t.Context().Err() == nil {
				_, _ = slow.Next(t.Context()) // it fails at the end of the test
				time.Sleep(50 * time.Millisecond)
			}
		})
		healthy := s.subscriber(1, "healthy", "t", 1, 0)
		began := time.Now()
		s.publish("pub", steady)
		require.Less(t, time.Since(began), 21*time.Second)
		await(t, steady.messages, time.Second, healthy)
	})
}

func TestQueueWaitAlwaysLosesNothing(t *testing.T) {
	onOneAndThree(t, func(t *testing.T, s *loadSite) {
		slow := s.subscriber(1, "slow", "t", 1, 20*time.Millisecond)
		healthy := s.subscriber(2, "healthy", "t", 1, 0)
		s.publish("pub", load{qos: 1, messages: 1000, size: 100, window: 20})
		await(t, 2000, 10*time.Second, slow, healthy)
	}, shortQueue(shoal.QueueWaitAlways))
}

// Publishers wait for subscribers for as long as nobody else would get their messages sooner.
func TestSlowSubscribersSetThePaceIfNobodyElseWaits(t *testing.T) {
	for name, filters := range longtest.SomeOf(t, 1, map[string][]string{
		"one subscriber": {"t"},
		"a group":        {"$share/g/t", "$share/g/t"},
	}) {
		t.Run(name, func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, s *loadSite) {
				var slow []*peer
				for i, filter := range filters {
					slow = append(slow, s.subscriber(1+i, fmt.Sprint("slow", i), filter, 1,
						10*time.Millisecond))
				}
				var wg sync.WaitGroup
				for i := range 5 {
					wg.Go(func() {
						s.publish(fmt.Sprint("pub", i), load{qos: 1, messages: 500, size: 100, window: 10})
					})
				}
				wg.Wait()
				await(t, 2500, 10*time.Second, slow...)
			}, shortQueue(shoal.QueueWait))
		})
	}
}

func TestBurstLosesNothing(t *testing.T) {
	const bytes = 36 << 20
	for _, l := range []load{
		{qos: 0, size: 10_000},
		{qos: 0, size: 6 << 20},
		{qos: 1, size: 1 << 20},
		{qos: 0, size: 100},
		{qos: 1, size: 100},
		{qos: 2, size: 1000},
	} {
		t.Run(fmt.Sprintf("QoS %d, %d bytes", l.qos, l.size), func(t *testing.T) {
			if l.size != 1<<20 {
				longtest.Only(t, "further sizes of the same burst")
			}
			l.messages = bytes / l.size
			l.window = 1000
			onOneAndThree(t, func(t *testing.T, s *loadSite) {
				reader := s.subscriber(1, "reader", "t", l.qos, 20*time.Second/time.Duration(l.messages))
				healthy := s.subscriber(2, "healthy", "t", l.qos, 0)
				s.publish("pub", l)
				await(t, 2*l.messages, 30*time.Second, reader, healthy)
				require.Zero(t, s.dropped())
			})
		})
	}
}

func TestAnswersDoNotWaitBehindABacklog(t *testing.T) {
	for _, v := range []packets.Version{packets.V311, packets.V5} {
		for _, qos := range longtest.Some(t, 1, []packets.QoS{1, 2}) {
			t.Run(fmt.Sprintf("%v, QoS %d", v, qos), func(t *testing.T) {
				onOneAndThree(t, func(t *testing.T, s *loadSite) {
					c := s.connect(1, "device", v)
					c.Subscribe(qos, "t")
					c.Disconnect()
					s.publish("pub", load{qos: qos, messages: 500, size: 100, window: 100})
					c = s.connect(2, "device", v)
					device := s.run(c, 20*time.Millisecond)
					began := time.Now()
					for device.received.Load() < 400 {
						asked := time.Now()
						device.send(&packets.PingReq{})
						require.Equal(t, packets.TypePingResp, <-device.answers)
						require.Less(t, time.Since(asked), 1300*time.Millisecond)
						require.Less(t, time.Since(began), 10*time.Second, "the window slows it down")
						time.Sleep(50 * time.Millisecond)
					}
				})
			})
		}
	}
}

func TestFirstWindow(t *testing.T) {
	receiveMaximum := func(n uint16) func(*packets.Connect) {
		return func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(n) }
	}
	for name, tc := range map[string]struct {
		limits  shoal.Limits
		connect func(*packets.Connect)
		want    int
	}{
		"default":                     {connect: cleanSession, want: 20},
		"Receive Maximum":             {connect: receiveMaximum(100), want: 100},
		"Receive Maximum of no limit": {connect: receiveMaximum(65535), want: 20},
		"fixed": {
			limits: shoal.Limits{InFlightMinimum: 16384}, connect: cleanSession, want: 300,
		},
	} {
		t.Run(name, func(t *testing.T) {
			onOneAndThree(t, func(t *testing.T, s *loadSite) {
				c := s.connect(1, "sub", packets.V5, tc.connect)
				c.Subscribe(1, "t")
				sub := s.run(c, never)
				s.publish("pub", load{qos: 1, messages: 300, size: 10, window: 100})
				time.Sleep(2 * time.Second)
				require.EqualValues(t, tc.want, sub.received.Load())
			}, shoal.WithLimits(tc.limits))
		})
	}
}
