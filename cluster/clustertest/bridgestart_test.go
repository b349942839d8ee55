package clustertest_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/longtest"
)

// counted is a ferry that records on which nodes it was started.
type counted struct {
	ferry
	begun *far
}

func (c *counted) Run(ctx context.Context, h *shoal.BridgeHost) error {
	c.begun.put(h.Node(), h.Node())
	return c.ferry.Run(ctx, h)
}

// While the nodes of a cluster start one after another, only one of them gets the session of the
// bridge, and keeps it. Otherwise messages that were not acknowledged yet would cross a second
// time.
func TestBridgeStaysWhereItBegan(t *testing.T) {
	gaps := []time.Duration{
		0, 360 * time.Millisecond, 760 * time.Millisecond, 1400 * time.Millisecond, 2 * time.Second,
	}
	for _, gap := range longtest.Or(t, gaps[2:3], gaps) {
		t.Run(fmt.Sprint(gap), func(t *testing.T) {
			crossed, begun := &far{slow: 10 * time.Millisecond}, new(far)
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				at(t, c)
				for i := range 60 {
					send(t, c, i%3, i, i+1)
				}
				crossed.await(t, 60)
				time.Sleep(time.Minute)
				_, repeated := crossed.crossed()
				require.Zero(t, repeated)
				require.Len(t, begun.got, 3, "a node had the session, and lost it to another: %v",
					begun.got)
			}, clustertest.WithBroker(func(int) []shoal.Option {
				time.Sleep(gap)
				return []shoal.Option{
					shoal.WithAnonymous(),
					shoal.WithBridge(&counted{ferry{far: crossed}, begun}),
				}
			}))
		})
	}
}

// If two nodes find a name free at the same time, they do not take the session from each other.
func TestNameHasOneNodeAtATime(t *testing.T) {
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		for i := range 60 {
			name := fmt.Sprint("name", i)
			got := make(chan *shoal.Subscription, 2)
			ctx, cancel := context.WithCancel(t.Context())
			subscribe := func(node int) {
				sub, err := c.Node(node).Broker().Subscribe(ctx, []string{name},
					shoal.SubscribeOptions{Name: name, QoS: 1})
				if err != nil {
					sub = nil
				}
				got <- sub
			}
			go subscribe(0)
			time.Sleep(time.Duration(i) * 100 * time.Microsecond)
			go subscribe(1)
			first := <-got
			require.NotNil(t, first)
			patient, stop := context.WithTimeout(t.Context(), time.Second)
			_, err := first.Next(patient)
			require.ErrorIs(t, err, context.DeadlineExceeded, "after %d", i)
			stop()
			cancel()
			require.Nil(t, <-got)
			require.NoError(t, first.Close())
		}
	})
}
