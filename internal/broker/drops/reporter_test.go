package drops

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/trace"
	"github.com/shoalmq/shoal/internal/broker/view"
)

func TestEverybodyLearnsOfADropThoughAnObserverPanics(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	var counters metrics.Counters
	var history view.LiveHistory
	var observed []string
	r := New(Config{
		Counters: &counters, Log: health.NewDrops(log, nil, nil), Own: new(ownqueue.Settings),
		Tracer: new(trace.Tracer), Guard: guard.NewHooks(log),
		HistoryOf: func(string) *view.LiveHistory { return &history },
		Wants:     func(e metrics.DroppedEvent) bool { return e.QoS > 0 },
		Observers: []func(metrics.DroppedEvent){
			func(metrics.DroppedEvent) { panic("in the program") },
			func(e metrics.DroppedEvent) { observed = append(observed, e.TopicName) },
		},
	})
	r.Drop(metrics.DroppedEvent{ClientID: "c", TopicName: "wanted", QoS: 1, Reason: metrics.DropExpired})
	r.Drop(metrics.DroppedEvent{ClientID: "c", TopicName: "unwanted", Reason: metrics.DropExpired})
	r.Count(metrics.DropExpired, 5)
	r.Finish()
	require.Equal(t, []string{"wanted"}, observed)
	require.EqualValues(t, 2, history.TotalDropped())
	require.EqualValues(t, 7, counters.Snapshot().Dropped[metrics.DropExpired])
	require.EqualValues(t, 5, counters.EventsLost.Load())
}
