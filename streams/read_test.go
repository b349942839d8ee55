package streams_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/topics"
)

func TestReadOnEachNode(t *testing.T) {
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		require.Empty(t, s.read(1, streams.Query{}))
		require.Empty(t, s.read(1, streams.Query{Last: 5}))
		require.Empty(t, s.read(1, streams.Query{From: s.describe("").Next}))
		s.publish(0, "devices/a", "1")
		s.publish(1, "other", "no")
		s.publish(2, "devices/b", "2")
		time.Sleep(time.Minute)
		middle := time.Now()
		s.publish(1, "devices/a", "3")
		require.NoError(t, s.broker(2).Publish(t.Context(),
			shoal.Message{TopicName: "devices/b", Payload: []byte("4"), Retain: true}))
		time.Sleep(time.Second) // nothing acknowledges QoS 0
		all := s.read(0, streams.Query{})
		require.Equal(t, []string{"1", "2", "3", "4"}, payloads(all))
		require.Equal(t, "devices/b", all[3].TopicName)
		require.False(t, all[3].Retain)
		require.WithinDuration(t, middle, all[2].Time(), 100*time.Millisecond)
		require.NotZero(t, all[2].ID())
		for node := range s.nodes() {
			require.Equal(t, positions(all), positions(s.read(node, streams.Query{})))
			for want, q := range map[string]streams.Query{
				"1 3":     {Filter: "devices/a"},
				"2 4":     {Filter: "+/b"},
				"2 3 4":   {From: all[1].Position},
				"3 4":     {Since: middle},
				"3":       {Last: 1, Filter: "devices/a"},
				"1 2 3 4": {Last: 100},
				"":        {Since: middle.Add(time.Hour)},
			} {
				require.Equal(t, want, strings.Join(payloads(s.read(node, q)), " "), "%+v", q)
			}
		}
		info := s.describe("")
		require.Equal(t, all[0].Position, info.First)
		require.Equal(t, all[0].Time(), info.Oldest)
		require.Equal(t, all[3].Position+1, info.Next)
		require.Empty(t, s.status(0))
	})
}

func TestWrongQueries(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.start()
		s.publish(0, "devices/a", "1")
		next := s.describe("").Next
		for node := range s.nodes() {
			require.ErrorIs(t, s.firstError(node, "reading", streams.Query{}), streams.ErrUnknown)
			for _, q := range []streams.Query{
				{From: next + 1},
				{From: next + 1, Follow: true},
				{Last: -1},
				{Last: 1, From: 1},
				{Filter: "a/#/b"},
				{Filter: "$share/g/#"},
				{Filter: "$shoal/#"},
				{Filter: "$shoal/tenant/+/#"},
			} {
				require.ErrorIs(t, s.firstError(node, "readings", q), shoal.ErrInvalidArgument, "%+v", q)
			}
			require.Empty(t, s.read(node, streams.Query{From: next}))
		}
	}, single, disks)
}

func TestWrongConfigs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one := func(change func(*streams.Stream)) streams.Config {
			s := readings
			change(&s)
			return streams.Config{Streams: []streams.Stream{s}}
		}
		for want, cfg := range map[string]streams.Config{
			"declare a stream":           {},
			"must not be negative":       {Streams: []streams.Stream{readings}, MaxReaders: -1},
			"another stream":             {Streams: []streams.Stream{readings, readings}},
			"1 to 64 letters":            one(func(s *streams.Stream) { s.Name = "a/b" }),
			"needs a filter":             one(func(s *streams.Stream) { s.Filters = nil }),
			`the filter "a/#/b"`:         one(func(s *streams.Stream) { s.Filters = []string{"a/#/b"} }),
			"must not start with $share": one(func(s *streams.Stream) { s.Filters = []string{"$share/g/a"} }),
			"must not start with $shoal": one(func(s *streams.Stream) { s.Filters = []string{"$shoal/#"} }),
			"age is 48ns":                one(func(s *streams.Stream) { s.MaxAge = 48 }),
			"size is -1":                 one(func(s *streams.Stream) { s.MaxBytes = -1 }),
		} {
			_, err := streams.New(cfg)
			require.ErrorContains(t, err, want)
		}
		history, err := streams.New(one(func(*streams.Stream) {}))
		require.NoError(t, err)
		_, err = history.Describe(t.Context(), "readings", "")
		require.ErrorContains(t, err, "shoal.WithHook")
		_, err = shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithHook(history))
		require.NoError(t, err)
		_, err = history.Describe(t.Context(), "readings", "")
		require.ErrorIs(t, err, shoal.ErrNotStarted)
		_, err = shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithHook(history))
		require.ErrorContains(t, err, "another broker")
	})
}

// Random queries get from the index what a search through all messages finds.
func TestIndexAgreesWithTheMessages(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		random := rand.New(rand.NewPCG(1, 2))
		check := func() {
			all := s.read(0, streams.Query{})
			for i := range longtest.Or(t, 6, 25) {
				q := streams.Query{Filter: []string{
					fmt.Sprint("devices/", random.IntN(120)), fmt.Sprintf("devices/%d/#", random.IntN(120)),
					fmt.Sprint("+/", random.IntN(120)), "devices/rare", "devices/+", "",
				}[i%6]}
				want := slices.DeleteFunc(slices.Clone(all), func(m streams.Message) bool {
					return q.Filter != "" && !topics.Match(q.Filter, m.TopicName)
				})
				switch at := all[random.IntN(len(all))]; random.IntN(3) {
				case 0:
					q.From = at.Position
					want = slices.DeleteFunc(want, func(m streams.Message) bool { return m.Position < q.From })
				case 1:
					q.Since = at.Time()
					want = slices.DeleteFunc(want, func(m streams.Message) bool { return m.Time().Before(q.Since) })
				default:
					q.Last = 1 + random.IntN(1<<random.IntN(12))
					want = want[max(0, len(want)-q.Last):]
				}
				require.Equal(t, positions(want), positions(s.read(i, q)), "%+v", q)
			}
		}
		s.publish(0, "devices/rare", "early")
		for from := 0; from < 6000; from += 1500 {
			s.fill(from, from+1500, 100)
			time.Sleep(15 * time.Second)
		}
		all := s.read(0, streams.Query{})
		require.Len(t, all, 6001)
		require.Greater(t, all[6000].Position, uint64(6010), "the index has positions too")
		check()
		s.restart()
		check()
		s.fill(6000, 7000, 7)
		check()
	})
}

func TestFollowersSeeOneOrder(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		const each = 200
		s.fill(0, 50, 5)
		seen := make([][]streams.Message, 3)
		var wg sync.WaitGroup
		for node := range seen {
			wg.Go(func() {
				for m, err := range s.history(node).Read(t.Context(), "readings", streams.Query{Follow: true}) {
					require.NoError(t, err)
					seen[node] = append(seen[node], m)
					if len(seen[node]) == 50+3*each {
						return
					}
				}
			})
			wg.Go(func() {
				for i := range each {
					s.publish(node, "devices/x", fmt.Sprint(node, "-", i))
					time.Sleep(time.Duration(i%7) * time.Second / 3)
				}
			})
		}
		wg.Wait()
		all := s.read(0, streams.Query{})
		for _, list := range seen {
			require.Equal(t, payloads(all), payloads(list))
			require.Equal(t, positions(all), positions(list))
		}
	})
}

func TestReadersHaveALimit(t *testing.T) {
	on(t, func(t *testing.T, s *system) {
		s.config = func(int) streams.Config {
			return streams.Config{Streams: []streams.Stream{readings}, MaxReaders: 2}
		}
		s.start()
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			for _, err := range s.history(0).Read(ctx, "readings", streams.Query{Follow: true}) {
				assert.ErrorIs(t, err, context.Canceled)
			}
		}()
		c := s.connect(0, packets.V5, clean("c"))
		c.Subscribe(1, "$stream/readings/devices/a")
		synctest.Wait()
		code, _ := subscribe(c, "$stream/readings/devices/b", "")
		require.Equal(t, packets.QuotaExceeded, code)
		err := s.firstError(0, "readings", streams.Query{Follow: true})
		require.Equal(t, packets.QuotaExceeded, reasonCode(err))
		require.Contains(t, s.status(0), "limits.stream-readers")
		require.Empty(t, s.read(0, streams.Query{}), "an operator can still look")
		c.Subscribe(1, "$stream/readings/devices/a")
		cancel()
		synctest.Wait()
		c.Subscribe(1, "$stream/readings/devices/b")
	}, single)
}

func TestHandlerGoesOnWhereItWas(t *testing.T) {
	longtest.SingleIfQuick(t)
	onAll(t, func(t *testing.T, s *system) {
		s.start()
		s.fill(0, 10, 2)
		var mu sync.Mutex
		var handled []string
		hasFailed := false
		handle := func(_ context.Context, m streams.Message) error {
			mu.Lock()
			defer mu.Unlock()
			if string(m.Payload) == "12" && !hasFailed {
				hasFailed = true
				return errors.New("the database is down")
			}
			handled = append(handled, string(m.Payload))
			return nil
		}
		hasHandled := func(to int) func() bool {
			return func() bool {
				mu.Lock()
				defer mu.Unlock()
				return slices.Equal(handled, numbers(4, to, func(i int) bool { return i%2 == 0 }))
			}
		}
		s.options = func(history *streams.Streams) []shoal.Option {
			q := streams.Query{Filter: "devices/0", Last: 3}
			return []shoal.Option{
				shoal.WithAnonymous(), shoal.WithService(history.Handler("archive", "readings", q, handle)),
			}
		}
		s.restart()
		await(t, "it begins in the past", hasHandled(10))
		s.fill(10, 20, 2)
		await(t, "it gets a message again after an error", hasHandled(20))
		time.Sleep(10 * time.Second)
		s.restart()
		s.fill(20, 30, 2)
		await(t, "it goes on after a restart", hasHandled(30))
	})
}
