package clustertest_test

import (
	"context"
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
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
)

// worker is code of the application that must run on one node at a time.
type worker struct {
	t *testing.T

	mu      sync.Mutex
	running []context.Context
	node    int // of the last call
	calls   int
}

// begin checks that the contexts of all calls that still run have ended. The caller calls end.
func (w *worker) begin(ctx context.Context, node int) (end func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, other := range w.running {
		if other.Err() == nil { // this is not the goroutine of the test
			w.t.Errorf("node %d begins beside node %d", node, w.node)
		}
	}
	ctx, end = context.WithCancel(ctx)
	w.running = append(w.running, ctx)
	w.node = node
	w.calls++
	return end
}

func (w *worker) last() (node, calls int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.node, w.calls
}

func cutOff(c *clustertest.Cluster, node int) {
	c.Partition([]int{node}, []int{(node + 1) % 3, (node + 2) % 3})
}

func publishNumbers(t *testing.T, c *clustertest.Cluster, last int) {
	t.Helper()
	for i := 1; i <= last; i++ {
		m := shoal.Message{TopicName: "n", QoS: 1, Payload: []byte(strconv.Itoa(i))}
		require.NoError(t, c.Node(0).Broker().Publish(t.Context(), m))
	}
}

func withOption(option func(node int) shoal.Option) clustertest.Option {
	return clustertest.WithBroker(func(node int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), option(node)}
	})
}

// The node that calls the handler is cut off while it has a backlog. With handOver, that is not the
// node which has the session.
func TestOrderedHandlerRunsOnOneNodeAtATime(t *testing.T) {
	for _, test := range []struct {
		name     string
		takes    time.Duration
		handOver bool
	}{
		{"short calls", 200 * time.Millisecond, false},
		{"a long call", 6 * time.Second, false},
		{"a long call for another node", 6 * time.Second, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := &worker{t: t}
			var row, failures atomic.Int64
			last := int(12 * time.Second / test.takes)
			subscription := func(node int) shoal.Option {
				return shoal.WithSubscription("rows", []string{"n"}, func(ctx context.Context, m shoal.Message) error {
					if test.handOver && failures.Add(1) <= 3 {
						return assert.AnError
					}
					defer w.begin(ctx, node)()
					select {
					case <-time.After(test.takes):
					case <-ctx.Done():
						return ctx.Err()
					}
					n, err := strconv.Atoi(string(m.Payload))
					row.Store(int64(n))
					return err
				})
			}
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				time.Sleep(5 * time.Second) // until all nodes vote
				publishNumbers(t, c, last)
				time.Sleep(2 * time.Second)
				first, calls := w.last()
				require.Positive(t, calls)
				cutOff(c, first)
				time.Sleep(25 * time.Second)
				successor, _ := w.last()
				require.NotEqual(t, first, successor)
				require.EqualValues(t, last, row.Load())
			}, withOption(subscription))
		})
	}
}

// A node that loses its lease for a moment goes on by itself.
func TestHandlerContinuesWhenTheLeaseReturns(t *testing.T) {
	var mu sync.Mutex
	var handled []string
	nodes := make(map[int]bool)
	subscription := func(node int) shoal.Option {
		return shoal.WithSubscription("rows", []string{"n"}, func(ctx context.Context, m shoal.Message) error {
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
				return ctx.Err()
			}
			mu.Lock()
			defer mu.Unlock()
			handled = append(handled, string(m.Payload))
			nodes[node] = true
			return nil
		})
	}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		publishNumbers(t, c, 3)
		time.Sleep(1500 * time.Millisecond)
		for node := range 3 {
			c.SetClock(node, time.Minute)
		}
		time.Sleep(5 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		require.Equal(t, []string{"1", "2", "3"}, handled)
		require.Len(t, nodes, 1)
	}, withOption(subscription))
}

func TestServiceWithOnceRunsOnOneNodeAtATime(t *testing.T) {
	w := new(worker)
	service := func(node int) shoal.Option {
		return shoal.WithService(shoal.Service{
			Name: "once", Once: true,
			Run: func(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
				defer w.begin(ctx, node)()
				<-ctx.Done()
				return ctx.Err()
			},
		})
	}
	w.t = t
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		time.Sleep(5 * time.Second)
		first, _ := w.last()
		c.SetClock(first, time.Minute) // the lease ends for a moment
		time.Sleep(time.Second)
		node, calls := w.last()
		require.Equal(t, []int{first, 2}, []int{node, calls})

		cutOff(c, first)
		time.Sleep(10 * time.Second)
		node, calls = w.last()
		require.NotEqual(t, first, node)
		require.Equal(t, 3, calls)
	}, withOption(service))
}

// Bridges get their messages in the same way.
func TestNamedSubscriptionGivesNoMessageWithoutLease(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		sub, err := c.Node(1).Broker().Subscribe(t.Context(), []string{"n"},
			shoal.SubscribeOptions{Name: "n", AcknowledgeByHand: true})
		require.NoError(t, err)
		defer sub.Close()
		publishNumbers(t, c, 2)
		synctest.Wait()

		c.SetClock(1, time.Minute) // the lease ends for a moment
		m, err := sub.Next(t.Context())
		require.NoError(t, err)
		require.Equal(t, "1", string(m.Payload))
		require.True(t, c.Node(1).Status().Serving)

		cutOff(c, 1)
		time.Sleep(1400 * time.Millisecond)
		_, err = sub.Next(t.Context())
		require.ErrorIs(t, err, shoal.ErrNotServing)
	})
}
