package durability_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// lateBridge takes some time before it starts like its Bridge.
type lateBridge struct {
	shoal.Bridge
	delay time.Duration
}

func (b lateBridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	select {
	case <-time.After(b.delay):
		return b.Bridge.Run(ctx, h)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// sinkInto returns a bridge that subscribes after a delay, and sends its topics to a channel.
func sinkInto(got chan<- string, delay time.Duration, filters ...string) shoal.Bridge {
	return lateBridge{delay: delay, Bridge: &sink{
		subscription: shoal.BridgeSubscription{Filters: filters, QoS: 1},
		consume: func(_ context.Context, m shoal.Message) error {
			got <- m.TopicName
			return nil
		},
	}}
}

func startAlone(t *testing.T, options ...shoal.Option) *shoal.Broker {
	t.Helper()
	b, err := shoal.New(append(options, shoal.WithMemoryOnly(), shoal.WithAnonymous())...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.WithoutCancel(t.Context()))) })
	return b
}

func expectTopic(t *testing.T, got <-chan string, topic string) {
	t.Helper()
	select {
	case name := <-got:
		require.Equal(t, topic, name)
	case <-time.After(time.Minute):
		t.Fatalf("the message on %s has not come", topic)
	}
}

func TestFirstMessageWaitsForABridge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := make(chan string, 1)
		b := startAlone(t, shoal.WithBridge(sinkInto(got, time.Second, "r/#")))
		status, err := b.ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Contains(t, strings.Join(status.Problems, "\n"), "the bridge sink has not subscribed")
		soon, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.ErrorContains(t, b.Ready(soon), "the bridge sink has not subscribed")

		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "r/a", QoS: 1}))
		expectTopic(t, got, "r/a")
		status, err = b.ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Empty(t, status.Problems)
	})
}

func TestFirstClientWaitsForABridge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := make(chan string, 3)
		c := clustertest.New(t, 3, clustertest.WithBroker(func(int) []shoal.Option {
			return []shoal.Option{
				shoal.WithAnonymous(), shoal.WithBridge(sinkInto(got, 1900*time.Millisecond, "r/#")),
			}
		}))
		for i := range 3 {
			require.Equal(t, packets.Success, mqtt.Connect(t, c, i, "").Publish(1, "r/a", ""))
			expectTopic(t, got, "r/a")
		}
	})
}

// A client that is connected already publishes on another node, which has no bridge yet.
func TestAddBridgeReturnsWhenTheBridgeHasSubscribed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		device := mqtt.Connect(t, c, 1, "device")
		got := make(chan string, 1)
		require.NoError(t, c.Node(0).Broker().AddBridge(sinkInto(got, time.Second, "r/#")))
		require.Equal(t, packets.Success, device.Publish(1, "r/a", ""))
		expectTopic(t, got, "r/a")
	})
}

func TestFirstMessageWaitsForTheRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := make(chan string, 1)
		b := startAlone(t, shoal.WithBridge(sinkInto(got, 0, "result")))
		e, err := rules.New(b, rules.Config{Rules: version{rule: []string{"r/a"}}.rules()})
		require.NoError(t, err)
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		wg.Go(func() {
			time.Sleep(time.Second)
			e.Run(ctx)
		})
		require.NoError(t, b.Publish(ctx, shoal.Message{TopicName: "r/a", QoS: 1}))
		expectTopic(t, got, "result")

		require.NoError(t, e.SetRules(ctx, version{rule: []string{"r/b"}}.rules()))
		require.NoError(t, b.Publish(ctx, shoal.Message{TopicName: "r/b", QoS: 1}))
		expectTopic(t, got, "result")
	})
}

func TestBridgeThatCannotSubscribeHoldsNobodyForLong(t *testing.T) {
	for name, c := range map[string]struct {
		bridge shoal.Bridge
		wait   time.Duration
	}{
		"it never subscribes": {sinkInto(nil, time.Hour), 2 * time.Second},
		"it has no filters":   {sinkInto(nil, 0), 0},
		"its filter is wrong": {sinkInto(nil, 0, "a/#/b"), 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				b := startAlone(t, shoal.WithBridge(c.bridge))
				require.NoError(t, b.Ready(t.Context()))
				require.Equal(t, c.wait, time.Since(began))
			})
		})
	}
}

// distantStore needs a second for each commit.
type distantStore struct{ shoal.Storage }

func (s distantStore) Commit(ctx context.Context, ops []shoal.Op) error {
	time.Sleep(time.Second)
	return s.Storage.Commit(ctx, ops)
}

// impatientBridge gives its only call of Subscribe little time, and reports when that has failed.
type impatientBridge struct {
	shoal.Bridge
	gaveUp chan time.Time
}

func (b impatientBridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	soon, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	_, err := h.Subscribe(soon, shoal.BridgeSubscription{Filters: []string{"r/#"}, QoS: 1})
	if err != nil {
		b.gaveUp <- time.Now()
	}
	<-ctx.Done()
	return ctx.Err()
}

func TestBridgeThatGivesUpSubscribingHoldsNobodyForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bridge := impatientBridge{sinkInto(nil, 0), make(chan time.Time, 1)}
		b := startAlone(t, shoal.WithStorage(distantStore{memory.New()}), shoal.WithBridge(bridge))
		soon, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, b.Ready(soon))
		require.Len(t, bridge.gaveUp, 1)
		require.Equal(t, 2*time.Second, time.Since(<-bridge.gaveUp))
	})
}

// A version with a mistyped filter must not destroy the backlog of the version before it.
func TestBacklogOfARemovedFilterBecomesDeadLetters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		got := make(chan string, 2)
		start := func(filter string, result error) *shoal.Broker {
			handle := func(_ context.Context, m shoal.Message) error {
				if result == nil {
					got <- m.TopicName
				}
				return result
			}
			return startAlone(t, shoal.WithStorage(store),
				shoal.WithSubscription("readings", []string{filter}, handle))
		}
		b := start("r/#", errors.New("the database is away"))
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "r/a", QoS: 1}))
		require.NoError(t, b.Shutdown(t.Context()))

		b = start("s/#", nil)
		time.Sleep(time.Second)
		require.Empty(t, got)
		letters := shoal.DeadLetterQuery{Bridge: "subscription/readings"}
		counts, err := b.CountDeadLetters(t.Context(), letters)
		require.NoError(t, err)
		require.Equal(t, 1, counts.Count)
		require.Contains(t, counts.Reasons[0].Reason, "no filter")
		require.NoError(t, b.Shutdown(t.Context()))

		b = start("r/#", nil)
		time.Sleep(time.Second)
		_, err = b.ResendDeadLetters(t.Context(), letters)
		require.NoError(t, err)
		expectTopic(t, got, "r/a")
	})
}
