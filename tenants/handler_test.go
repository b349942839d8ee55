package tenants_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// These are the tests of the options of WithSubscription. Each payload is a number.

func numberOf(m shoal.Message) int {
	n, _ := strconv.Atoi(string(m.Payload))
	return n
}

func numbersBelow(n int, except ...int) (list []int) {
	for i := range n {
		if !slices.Contains(except, i) {
			list = append(list, i)
		}
	}
	return list
}

// fill publishes the numbers below n as one client, in turn to so many topics.
func (w *world) fill(clientID string, n, topics int) {
	conn, err := w.broker(0).Dial(w.t.Context())
	require.NoError(w.t, err)
	c := mqtttest.New(w.t, conn, packets.V5)
	c.Connect(&packets.Connect{ClientID: clientID, CleanStart: true, UserName: packets.Some("u")})
	defer c.Disconnect()
	for part := range slices.Chunk(numbersBelow(n), 100) {
		var sent []*packets.Publish
		for _, i := range part {
			p := &packets.Publish{TopicName: fmt.Sprint("r/", i%topics), QoS: 1, Payload: fmt.Append(nil, i)}
			c.PublishAsync(p)
			sent = append(sent, p)
		}
		for _, p := range sent {
			require.Equal(w.t, packets.Success, c.Published(p))
		}
	}
}

// journal records the calls of a handler on all nodes.
type journal struct {
	mu      sync.Mutex
	calls   [][]shoal.Message
	handled []int // by calls that have returned nil
	running [3]int
	most    [3]int // of running
}

type batchFunc func(ctx context.Context, node int, batch []shoal.Message) error

func (j *journal) call(ctx context.Context, node int, batch []shoal.Message, handle batchFunc) error {
	j.mu.Lock()
	j.calls = append(j.calls, slices.Clone(batch))
	j.running[node]++
	j.most[node] = max(j.most[node], j.running[node])
	j.mu.Unlock()
	err := handle(ctx, node, batch)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.running[node]--
	for _, m := range batch {
		if err == nil {
			j.handled = append(j.handled, numberOf(m))
		}
	}
	return err
}

func (j *journal) singly(filter string, handle batchFunc, opts ...shoal.HandlerOption) func(int) []shoal.Option {
	return func(node int) []shoal.Option {
		return []shoal.Option{shoal.WithSubscription("readings", []string{filter},
			func(ctx context.Context, m shoal.Message) error {
				return j.call(ctx, node, []shoal.Message{m}, handle)
			}, opts...)}
	}
}

func (j *journal) inBatches(filter string, handle batchFunc, opts ...shoal.HandlerOption) func(int) []shoal.Option {
	return func(node int) []shoal.Option {
		return []shoal.Option{shoal.WithBatchSubscription("readings", []string{filter},
			func(ctx context.Context, batch []shoal.Message) error {
				return j.call(ctx, node, batch, handle)
			}, opts...)}
	}
}

// after returns the journal as it is after some time.
func (j *journal) after(d time.Duration) *journal {
	time.Sleep(d)
	j.mu.Lock()
	defer j.mu.Unlock()
	return &journal{calls: slices.Clone(j.calls), handled: slices.Clone(j.handled), most: j.most}
}

func (j *journal) sizes() (list []int) {
	for _, batch := range j.calls {
		list = append(list, len(batch))
	}
	return list
}

// requireOrder checks that the numbers of each topic of fill were handled in their order.
func (j *journal) requireOrder(t *testing.T, n, topics int) {
	t.Helper()
	byTopic := func(x, y int) int { return x%topics - y%topics }
	require.Equal(t, slices.SortedStableFunc(slices.Values(numbersBelow(n)), byTopic),
		slices.SortedStableFunc(slices.Values(j.handled), byTopic))
}

func lasts(d time.Duration) batchFunc {
	return func(ctx context.Context, node int, batch []shoal.Message) error {
		return takes(d)(ctx, node, batch[0])
	}
}

func hasNumber(batch []shoal.Message, n int) bool {
	return slices.ContainsFunc(batch, func(m shoal.Message) bool { return numberOf(m) == n })
}

// lettersOf returns the reasons of the dead letters by their payloads.
func lettersOf(t *testing.T, b *shoal.Broker) map[string]string {
	t.Helper()
	page, err := b.DeadLettersPage(t.Context(),
		shoal.DeadLetterQuery{Bridge: "subscription/readings", Payloads: true}, shoal.Paging{})
	require.NoError(t, err)
	reasons := make(map[string]string)
	for _, letter := range page.Items {
		reasons[string(letter.Message.Payload)] = letter.Reason
	}
	return reasons
}

func TestConcurrentCallsKeepTheOrderOfEachTopic(t *testing.T) {
	withBothFilters(t, func(t *testing.T, filter string) {
		var j journal
		var busy sync.Map
		w := threeWith(t, j.singly(filter, func(_ context.Context, _ int, batch []shoal.Message) error {
			_, isBusy := busy.Swap(batch[0].TopicName, true)
			assert.False(t, isBusy, "a topic is in two calls")
			defer busy.Delete(batch[0].TopicName)
			time.Sleep(time.Duration(50+numberOf(batch[0])*37%100) * time.Millisecond)
			return nil
		}, shoal.ConcurrentByTopic(8)))
		w.fill("device", 400, 40)
		got := j.after(6 * time.Second) // one call at a time needs 40 s
		got.requireOrder(t, 400, 40)
		slices.Sort(got.most[:])
		require.Equal(t, map[bool][3]int{false: {0, 0, 8}, true: {8, 8, 8}}[filter == sharedReadings], got.most)
	})
}

func TestSharedFilterWithAKeyGetsNoRetainedMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		var subscribes atomic.Bool
		w := threeWith(t, func(node int) []shoal.Option {
			if !subscribes.Load() {
				return nil
			}
			return j.singly(sharedReadings, lasts(0), shoal.ConcurrentByTopic(2))(node)
		})
		require.NoError(t, w.broker(0).Publish(t.Context(),
			shoal.Message{TopicName: "r/old", QoS: 1, Retain: true, Payload: []byte("7")}))
		subscribes.Store(true)
		w.cluster.Stop(0)
		w.cluster.Restart(0)
		w.fill("device", 1, 1)
		require.Equal(t, []int{0}, j.after(time.Second).handled)
	})
}

func TestConcurrentCallsKeepTheOrderOfEachPublisher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		w := alone(t, j.singly("r/#", lasts(time.Second), shoal.ConcurrentByPublisher(8))(0)...)
		w.fill("one", 5, 5)
		w.fill("two", 5, 5)
		got := j.after(6 * time.Second)
		require.Equal(t, []int{0, 0, 1, 1, 2, 2, 3, 3, 4, 4}, got.handled)
		require.Equal(t, 2, got.most[0])
	})
}

func TestOnlyTheTopicWaitsWhoseMessageFailsOrHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		mended, mend := context.WithCancel(t.Context())
		defer mend()
		w := alone(t, j.singly("r/#", func(_ context.Context, _ int, batch []shoal.Message) error {
			if hasNumber(batch, 0) {
				<-mended.Done()
			}
			if hasNumber(batch, 1) && mended.Err() == nil {
				return errors.New("the row is locked")
			}
			return nil
		}, shoal.ConcurrentByTopic(4))(0)...)
		w.fill("device", 9, 3)
		require.Equal(t, []int{2, 5, 8}, j.after(40*time.Second).handled)
		require.Regexp(t, `has not returned for 4.s from a message on "r/0"`, problemsOf(t, w.single))
		require.Regexp(t, `wait behind one on "r/1": the row is locked`, problemsOf(t, w.single))
		mend()
		j.after(10*time.Second).requireOrder(t, 9, 3)
		require.Empty(t, problemsOf(t, w.single))
	})
}

func TestBatchesEndAtTheirSizeOrTheirWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		w := alone(t, j.inBatches("r/#", lasts(0), shoal.MaxBatch(10, time.Second))(0)...)
		w.fill("device", 25, 3)
		require.Equal(t, []int{10, 10}, j.after(900*time.Millisecond).sizes())
		got := j.after(200 * time.Millisecond)
		require.Equal(t, []int{10, 10, 5}, got.sizes())
		require.Equal(t, numbersBelow(25), got.handled)
		require.Zero(t, w.single.Metrics().QueuedMessages)

		for range 5 {
			m := shoal.Message{TopicName: "r/large", QoS: 1, Payload: make([]byte, 1000_000)}
			require.NoError(t, w.single.Publish(t.Context(), m))
		}
		require.Equal(t, []int{4}, j.after(100 * time.Millisecond).sizes()[3:], "a batch ends at 4 MiB")
		require.Equal(t, []int{4, 1}, j.after(time.Second).sizes()[3:])
	})
}

func TestABatchThatFailsComesAgainWithTheSameIDs(t *testing.T) {
	withBothFilters(t, func(t *testing.T, filter string) {
		var j journal
		var calls atomic.Int32
		w := threeWith(t, j.inBatches(filter, func(_ context.Context, _ int, batch []shoal.Message) error {
			if calls.Add(1) > 5 {
				return nil
			}
			batch[3].SetAside("the call fails, so this does not count")
			clear(batch)
			return errors.New("the database is away")
		}, shoal.MaxBatch(10, time.Second)))
		w.fill("device", 10, 3)
		got := j.after(10 * time.Second)
		require.Equal(t, slices.Repeat([]int{10}, 6), got.sizes())
		for _, batch := range got.calls {
			for i, m := range batch {
				require.Equal(t, i, numberOf(m))
				require.NotZero(t, m.ID())
				require.Equal(t, got.calls[0][i].ID(), m.ID())
			}
		}
		require.Empty(t, lettersOf(t, w.broker(0)))
		require.Empty(t, problemsOf(t, w.broker(0)))
	})
}

// With a shared filter, each node gets one of the three batches.
func TestMessagesOfABatchAreSetAsideOrRefused(t *testing.T) {
	withBothFilters(t, func(t *testing.T, filter string) {
		var j journal
		var mended atomic.Bool
		w := threeWith(t, j.inBatches(filter, func(_ context.Context, _ int, batch []shoal.Message) error {
			for _, m := range batch {
				if numberOf(m)%10 == 4 && !mended.Load() {
					m.SetAside("bad " + string(m.Payload))
				}
				if numberOf(m)%10 == 7 {
					m.Refuse()
				}
			}
			return nil
		}, shoal.MaxBatch(10, time.Second)))
		w.fill("device", 30, 3)
		require.Equal(t, []int{10, 10, 10}, j.after(3*time.Second).sizes())
		require.Equal(t, map[string]string{"4": "bad 4", "14": "bad 14", "24": "bad 24"}, lettersOf(t, w.broker(0)))
		var refused uint64
		for node := range 3 {
			refused += w.broker(node).Metrics().Dropped[shoal.DropRefused]
		}
		require.EqualValues(t, 6, refused)

		mended.Store(true)
		_, err := w.broker(1).ResendDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: "subscription/readings"})
		require.NoError(t, err)
		require.ElementsMatch(t, []int{4, 14, 24}, j.after(5 * time.Second).handled[30:])
		require.Empty(t, lettersOf(t, w.broker(0)))
	})
}

func TestOnlyTheBadMessageOfABatchBecomesADeadLetter(t *testing.T) {
	for name, test := range map[string]struct {
		err      error
		attempts int
		sizes    []int
		reason   string
	}{
		"SetAside":    {shoal.SetAside("no number"), 0, []int{8, 4, 4, 2, 1, 1, 2}, "no number"},
		"MaxAttempts": {errors.New("no number"), 3, []int{8, 8, 8, 4, 4, 2, 1, 1, 2}, `failed in each attempt: "no number`},
	} {
		t.Run(name, func(t *testing.T) {
			withBothFilters(t, func(t *testing.T, filter string) {
				var j journal
				w := threeWith(t, j.inBatches(filter, func(_ context.Context, _ int, batch []shoal.Message) error {
					if hasNumber(batch, 5) {
						return test.err
					}
					return nil
				}, shoal.MaxBatch(8, time.Second), shoal.MaxAttempts(test.attempts)))
				w.fill("device", 8, 1)
				got := j.after(5 * time.Second)
				require.Equal(t, test.sizes, got.sizes())
				require.Equal(t, numbersBelow(8, 5), got.handled)
				letters := lettersOf(t, w.broker(0))
				require.Len(t, letters, 1)
				require.Contains(t, letters["5"], test.reason)
				require.NotContains(t, problemsOf(t, w.broker(0)), "fail")
			})
		})
	}
}

func TestMaxAttemptsCountsPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		w := alone(t, j.singly("r/#", func(_ context.Context, _ int, batch []shoal.Message) error {
			if hasNumber(batch, 0) {
				panic("slip")
			}
			return nil
		}, shoal.MaxAttempts(2))(0)...)
		w.fill("device", 2, 1)
		got := j.after(time.Second)
		require.Len(t, got.calls, 3)
		require.Equal(t, []int{1}, got.handled)
		require.Contains(t, lettersOf(t, w.single)["0"], "slip")
	})
}

// The limit of the broker is 10, and the handler hangs.
func TestMaxQueuedAppliesToItsSubscriptionAlone(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	synctest.Test(t, func(t *testing.T) {
		var j journal
		var limit atomic.Int32
		limit.Store(30)
		w := threeWith(t, func(node int) []shoal.Option {
			return append(j.singly("r/#", lasts(time.Hour), shoal.MaxQueued(int(limit.Load()), 0))(node),
				shoal.WithLimits(shoal.Limits{QueuedMessages: 10}),
				shoal.WithSubscription("other", []string{"other"}, func(ctx context.Context, m shoal.Message) error {
					return takes(time.Hour)(ctx, node, m)
				}))
		}, clustertest.WithDisk())
		accepted := func(topic string) (n int) {
			for n < 100 && w.broker(0).Publish(t.Context(), shoal.Message{TopicName: topic, QoS: 1}) == nil {
				n++
				time.Sleep(100 * time.Millisecond)
			}
			return n
		}
		require.Equal(t, 30, accepted("r/a"))
		require.Contains(t, problemsOf(t, w.broker(0)), "MaxQueued")
		require.Equal(t, 10, accepted("other"))

		limit.Store(50)
		for node := range 3 {
			w.cluster.Kill(node)
			w.cluster.Restart(node)
		}
		time.Sleep(10 * time.Second)
		require.Equal(t, 20, accepted("r/a"), "a new version raises the limit")
		for node := range 3 {
			w.cluster.Kill(node)
		}
	})
}

func TestRollBetweenSingleMessagesAndBatches(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	withBothFilters(t, func(t *testing.T, filter string) {
		var j journal
		versions := []func(int) []shoal.Option{
			j.singly(filter, lasts(20*time.Millisecond)),
			j.inBatches(filter, lasts(200*time.Millisecond), shoal.MaxBatch(10, 0), shoal.ConcurrentByTopic(2)),
		}
		var version atomic.Int32
		w := threeWith(t, func(node int) []shoal.Option { return versions[version.Load()](node) }, clustertest.WithDisk())
		w.fill("device", 3000, 30)
		for _, next := range []int32{1, 0} {
			version.Store(next)
			for node := range 3 {
				time.Sleep(time.Second)
				w.cluster.Stop(node)
				w.cluster.Restart(node)
			}
		}
		got := j.after(time.Minute)
		require.Contains(t, got.sizes(), 10)
		require.Equal(t, numbersBelow(3000), slices.Sorted(slices.Values(got.handled)), "each is handled once")
	})
}

func TestWrongOptionsOfAHandlerAreNamed(t *testing.T) {
	var j journal
	for want, options := range map[string]func(int) []shoal.Option{
		"concurrent calls is 0":     j.singly("r", nil, shoal.ConcurrentByTopic(0)),
		"concurrent calls is 1025":  j.singly("r", nil, shoal.ConcurrentByPublisher(1025)),
		"use WithBatchSubscription": j.singly("r", nil, shoal.MaxBatch(10, 0)),
		"size of MaxBatch is 0":     j.inBatches("r", nil, shoal.MaxBatch(0, 0)),
		"wait of MaxBatch is 1m":    j.inBatches("r", nil, shoal.MaxBatch(10, time.Minute)),
		"MaxAttempts is -1":         j.singly("r", nil, shoal.MaxAttempts(-1)),
		"MaxQueued is negative":     j.singly("r", nil, shoal.MaxQueued(0, -1)),
		"an option is nil":          j.singly("r", nil, nil),
	} {
		_, err := shoal.New(append(options(0), shoal.WithAnonymous(), shoal.WithMemoryOnly())...)
		assert.ErrorContains(t, err, want)
	}
}

// The halves of a batch get their attempts after pauses too. Otherwise a short outage would make a
// dead letter of each message.
func TestOutageSetsFewMessagesOfABatchAside(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		back := time.Now().Add(time.Minute)
		w := alone(t, j.inBatches("r/#", func(context.Context, int, []shoal.Message) error {
			if time.Now().Before(back) {
				return errors.New("the database is down")
			}
			return nil
		}, shoal.MaxAttempts(5))(0)...)
		w.fill("device", 1000, 1)
		require.Greater(t, len(j.after(2*time.Minute).handled), 980)
	})
}

func TestHandlerGetsNoMessageThatHasExpiredWhileItWaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var j journal
		w := alone(t, j.singly("r/#", lasts(time.Minute), shoal.ConcurrentByTopic(2))(0)...)
		for i, seconds := range []uint32{10, 10, 100} {
			m := shoal.Message{TopicName: "r/0", QoS: 1, Payload: fmt.Append(nil, i)}
			m.Properties.MessageExpiryInterval = packets.Some(seconds)
			require.NoError(t, w.single.Publish(t.Context(), m))
		}
		got := j.after(time.Hour)
		require.Equal(t, []int{0, 2}, got.handled)
		require.InDelta(t, 40, got.calls[1][0].Properties.MessageExpiryInterval.Value, 1)
		require.EqualValues(t, 1, w.single.Metrics().Dropped[shoal.DropExpired])
	})
}
