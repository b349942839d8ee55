package clustertest_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// far is the system at the other end of a bridge. It records which messages have crossed, and
// through which node.
type far struct {
	mu   sync.Mutex
	got  []string
	by   map[string]int
	slow time.Duration // how long the bridge takes for each message
}

func (f *far) put(node, payload string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.got = append(f.got, payload)
	if f.by == nil {
		f.by = make(map[string]int)
	}
	f.by[node]++
}

// crossed returns the messages that have crossed, in the order of their first arrival, and the
// number of repetitions.
func (f *far) crossed() (list []string, repeated int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.got {
		if slices.Contains(list, p) {
			repeated++
		} else {
			list = append(list, p)
		}
	}
	return list, repeated
}

func (f *far) nodes() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var names []string
	for n := range f.by {
		names = append(names, n)
	}
	slices.Sort(names)
	return names
}

func (f *far) await(t *testing.T, n int) []string {
	t.Helper()
	for range 600 {
		if list, _ := f.crossed(); len(list) >= n {
			return list
		}
		time.Sleep(100 * time.Millisecond)
	}
	list, _ := f.crossed()
	require.Len(t, list, n, "%v", list)
	return nil
}

// ferry is the Bridge of one node to far.
type ferry struct {
	far    *far
	spread bool
}

func (*ferry) Name() string           { return "ferry" }
func (*ferry) Bind(*shoal.BridgeHost) {}

func (f *ferry) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{
		Filters: []string{"t/#"}, QoS: 1,
		Spread: f.spread,
	})
	if err != nil {
		return err
	}
	for {
		m, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		if f.far.slow > 0 {
			select {
			case <-time.After(f.far.slow):
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		f.far.put(h.Node(), string(m.Payload))
		m.Acknowledge()
	}
}

func ferried(f *far, spread bool) clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(),
			shoal.WithBridge(&ferry{far: f, spread: spread}),
		}
	})
}

func send(t *testing.T, c *clustertest.Cluster, node, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		m := shoal.Message{TopicName: "t/1", Payload: []byte(strconv.Itoa(i)), QoS: 1}
		require.NoError(t, c.Node(node).Broker().Publish(t.Context(), m))
	}
}

func numbers(n int) (list []string) {
	for i := range n {
		list = append(list, strconv.Itoa(i))
	}
	return list
}

// at returns the node that has the session of the bridge. It waits until there is exactly one.
func at(t *testing.T, c *clustertest.Cluster) int {
	t.Helper()
	for range 600 {
		var running []int
		for i := range c.Nodes() {
			if b := c.Node(i).Broker(); b != nil && b.Bridges()[0].State == shoal.BridgeRunning {
				running = append(running, i)
			}
		}
		if len(running) == 1 {
			return running[0]
		}
		time.Sleep(100 * time.Millisecond)
	}
	t.Fatal("not one node has the bridge")
	return -1
}

// In a cluster, each message crosses a bridge once and in order, through one node, while the others
// stand by.
func TestBridgeCrossesOnce(t *testing.T) {
	f := new(far)
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		owner := at(t, c)
		for i := range 30 {
			send(t, c, i%3, i, i+1)
		}
		require.Equal(t, numbers(30), f.await(t, 30))
		time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
		_, repeated := f.crossed()
		require.Zero(t, repeated)
		require.Equal(t, []string{c.Node(owner).Name}, f.nodes())
		require.Equal(t, owner, at(t, c))
	}, ferried(f, false))
}

// When the node with the active bridge fails, another one continues with the messages that were not
// acknowledged, in order.
func TestBridgeSurvivesItsNode(t *testing.T) {
	for name, end := range map[string]func(c *clustertest.Cluster, i int){
		"killed": (*clustertest.Cluster).Kill, "stopped": (*clustertest.Cluster).Stop,
	} {
		t.Run(name, func(t *testing.T) {
			f := &far{slow: 50 * time.Millisecond}
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				f.mu.Lock()
				f.got, f.by = nil, nil
				f.mu.Unlock()
				owner := at(t, c)
				pub := (owner + 1) % 3
				send(t, c, pub, 0, 40)
				f.await(t, 5)
				end(c, owner)
				send(t, c, pub, 40, 60)
				require.Equal(t, numbers(60), f.await(t, 60))
				_, repeated := f.crossed()
				require.LessOrEqual(t, repeated, 2,
					"more than what was in the bridge's hands came twice")
				require.NotEqual(t, owner, at(t, c))
				require.Len(t, f.nodes(), 2)
				c.Restart(owner)
				send(t, c, owner, 60, 70)
				require.Equal(t, numbers(70), f.await(t, 70))
			}, ferried(f, false))
		})
	}
}

// After a restart of the whole cluster, the bridge continues where it was.
func TestBridgeSurvivesRestartOfAll(t *testing.T) {
	f := &far{slow: 50 * time.Millisecond}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		at(t, c)
		send(t, c, 0, 0, 40)
		for i := range 3 {
			c.Kill(i)
		}
		for i := range 3 {
			c.StartAgain(i)
		}
		for i := range 3 {
			c.AwaitServing(i)
		}
		send(t, c, 1, 40, 50)
		require.Equal(t, numbers(50), f.await(t, 50))
	}, ferried(f, false), clustertest.WithDisk())
}

// If the node with the active bridge is cut off, another node takes over, and no message is lost.
func TestBridgeLeavesMinority(t *testing.T) {
	f := &far{slow: 20 * time.Millisecond}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		owner := at(t, c)
		one, two := (owner+1)%3, (owner+2)%3
		send(t, c, one, 0, 20)
		c.Partition([]int{owner}, []int{one, two})
		time.Sleep(30 * time.Second)
		send(t, c, one, 20, 30)
		f.await(t, 30)
		c.Heal()
		c.AwaitServing(owner)
		send(t, c, owner, 30, 40)
		require.Equal(t, numbers(40), f.await(t, 40))
		require.NotEqual(t, owner, at(t, c))
	}, ferried(f, false))
}

// With Spread, the bridge is active on all nodes. Each message still crosses once, and the messages
// of a failed node cross through others.
func TestBridgeSpreads(t *testing.T) {
	f := &far{slow: 10 * time.Millisecond}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		for i := range 3 {
			for c.Node(i).Broker().Bridges()[0].State != shoal.BridgeRunning {
				time.Sleep(100 * time.Millisecond)
			}
		}
		for i := range 60 {
			send(t, c, i%3, i, i+1)
		}
		f.await(t, 60)
		time.Sleep(10 * time.Second)
		list, repeated := f.crossed()
		require.ElementsMatch(t, numbers(60), list)
		require.Zero(t, repeated)
		require.Len(t, f.nodes(), 3)
		f.mu.Lock()
		f.slow = time.Second
		f.mu.Unlock()
		for i := range 12 {
			send(t, c, i%3, 60+i, 61+i)
		}
		c.Kill(2)
		list = f.await(t, 72)
		require.ElementsMatch(t, numbers(72), list, fmt.Sprint(list))
	}, ferried(f, true))
}

// The active bridge has had no other session for a long time. Then another node tries Spread, and
// goes back.
func TestLeftoverOfAnotherNodeIsDeletedSoon(t *testing.T) {
	f := new(far)
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		other := c.Node((at(t, c) + 1) % 3).Broker()
		time.Sleep(10 * time.Second)
		sessions := func() []string {
			consumers, err := other.Consumers(t.Context())
			require.NoError(t, err)
			return consumers[0].ClientIDs
		}
		before := sessions()
		for _, spread := range []bool{true, false} {
			require.NoError(t, other.RemoveBridge(t.Context(), "ferry"))
			require.NoError(t, other.AddBridge(&ferry{far: f, spread: spread}))
		}
		require.Len(t, sessions(), len(before)+1)
		time.Sleep(3 * time.Second)
		send(t, c, 0, 0, 1)
		time.Sleep(3 * time.Second)
		_, repeated := f.crossed()
		require.Zero(t, repeated)
		require.Equal(t, before, sessions())
	}, ferried(f, false))
}

// A backup brings a running bridge the session that it had with Spread.
func TestRestoredLeftoverIsEmptiedSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := func(br *ferry) *shoal.Broker {
			b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithBridge(br))
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
			return b
		}
		f := new(far)
		old, next := start(&ferry{far: &far{slow: time.Hour}, spread: true}), start(&ferry{far: f})
		require.NoError(t, old.Publish(t.Context(), shoal.Message{TopicName: "t/1", QoS: 1}))
		time.Sleep(10 * time.Second)
		var backup bytes.Buffer
		_, err := old.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		_, err = next.Restore(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		time.Sleep(3 * time.Second)
		crossed, _ := f.crossed()
		require.Len(t, crossed, 1)
	})
}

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
			crossed := &far{slow: 10 * time.Millisecond}
			begun := new(far)
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				at(t, c)
				for i := range 60 {
					send(t, c, i%3, i, i+1)
				}
				crossed.await(t, 60)
				time.Sleep(longtest.Or(t, 20*time.Second, time.Minute))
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

// A bridge on standby ends as soon as its node starts to stop, long before its context ends.
func TestBridgeOnStandbyDoesNotFailWhenItsNodeStops(t *testing.T) {
	var log bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&log, nil))
	endsSlowly := func(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
		<-ctx.Done()
		time.Sleep(time.Second / 4)
		return nil
	}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		c.Stop((at(t, c) + 1) % 3)
	}, clustertest.WithBroker(func(i int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithBridge(&ferry{far: new(far)}),
			shoal.WithLogger(logger),
			shoal.WithService(shoal.Service{Name: fmt.Sprint("own", i), Once: true, Run: endsSlowly}),
		}
	}))
	require.Contains(t, log.String(), "broker stopped")
	require.NotContains(t, log.String(), "a bridge has failed")
}
