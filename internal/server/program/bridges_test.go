package program

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/server/config"
)

func TestServerWantsOnlyTheDropsOfItsBridges(t *testing.T) {
	l, err := config.Load([]string{"-conf", withFiles(t, `
bridges:
  receipts: {type: webhook, url: "http://127.0.0.1:1", delivery-filters: [commands/#]}
`)}, nil, io.Discard)
	require.NoError(t, err)
	all, err := createBridges(l, nil)
	require.NoError(t, err)
	set := new(bridgeSet)
	set.set(all)
	for topic, want := range map[string]bool{"commands/1": true, "readings": false} {
		got := metrics.WantsDrop(deliveryEvents{set}, metrics.DroppedEvent{TopicName: topic})
		require.Equal(t, want, got, topic)
	}
}
