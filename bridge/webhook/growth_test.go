package webhook_test

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/bridge/webhook"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/growth"
	"github.com/shoalmq/shoal/packets"
)

func numbered(n int, format string) (list []string) {
	for i := range n {
		list = append(list, fmt.Sprintf(format, i))
	}
	return list
}

// No filter matches in the tests of events, so the bridge needs no broker.

func TestGrowthOfEventFilters(t *testing.T) {
	growth.Linear(t, 40, func(n int) func() {
		br := webhook.New(webhook.Config{Events: webhook.Events{
			Kinds:   []string{document.KindSubscribed, document.KindUnsubscribed},
			Filters: numbered(n, "site/%d/alarms/#"),
		}})
		br.Bind(new(shoal.BridgeHost))
		filters := numbered(n, "site/%d/values/+")
		var subs []packets.Subscription
		for _, f := range filters {
			subs = append(subs, packets.Subscription{TopicFilter: f})
		}
		return func() {
			for i := range n {
				br.Subscribed(shoal.SubscribedEvent{Together: subs, Index: i})
				br.Unsubscribed(shoal.UnsubscribedEvent{Together: filters, Index: i})
			}
		}
	})
}

func TestGrowthOfDeliveryFilters(t *testing.T) {
	growth.Linear(t, 40, func(n int) func() {
		br := webhook.New(webhook.Config{
			Events: webhook.Events{Deliveries: numbered(n, "site/%d/commands/#")},
		})
		hook, ok := br.OptionalHooks()[0].(shoal.DropObserver)
		require.True(t, ok)
		names := numbered(n, "site/%d/values/1")
		return func() {
			for _, topic := range names {
				hook.MessageDropped(shoal.DroppedEvent{ClientID: "device", TopicName: topic})
			}
		}
	})
}

func TestGrowthOfStatuses(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	bytesOfEach := func(n int) (bytes int) {
		synctest.Test(t, func(t *testing.T) {
			b := withIdleWebhooks(t, n)
			synctest.Wait()
			before := alone.Allocated(t)
			statuses := b.Bridges()
			after := alone.Allocated(t)
			require.Len(t, statuses, n)
			bytes = int(after-before) / n
		})
		return bytes
	}
	require.Less(t, bytesOfEach(400), 2*bytesOfEach(20))
}

// withIdleWebhooks returns a broker whose n bridges have subscribed, and send no request.
func withIdleWebhooks(t *testing.T, n int) *shoal.Broker {
	opts := []shoal.Option{
		shoal.WithMemoryOnly(), shoal.WithAnonymous(), shoal.WithLogger(slog.New(slog.DiscardHandler)),
	}
	for _, name := range numbered(n, "site%d") {
		opts = append(opts, shoal.WithBridge(webhook.New(webhook.Config{
			Name: name, URL: "http://127.0.0.1:9/", Filters: []string{name + "/#"},
		})))
	}
	b, err := shoal.New(opts...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { bridgetest.Stop(t, b) })
	// A publisher waits until all bridges have subscribed.
	require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "other", QoS: 1}))
	return b
}
