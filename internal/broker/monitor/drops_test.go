package monitor

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
)

func TestEverybodyLearnsOfADropThoughAnObserverPanics(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	var counters metrics.Counters
	var history LiveHistory
	var observed []string
	r := NewDrops(DropsConfig{
		Counters: &counters, Log: NewDropLog(log, nil, nil), Own: new(backpressure.SystemSettings),
		Tracer: new(Tracer), Guard: guard.NewHooks(log),
		HistoryOf: func(string) *LiveHistory { return &history },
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
