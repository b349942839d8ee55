package guide

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/shoaltest"
)

// database executes a statement of SQL.
type database func(ctx context.Context, statement string, args ...any) error

// save stores a reading with its user and its time of creation. A duplicate adds no second row.
func (exec database) save(ctx context.Context, m shoal.Message) error {
	return exec(ctx, `INSERT INTO readings VALUES ($1, $2, $3, $4) ON CONFLICT (id) DO NOTHING`,
		m.ID(), m.User, m.Created(), m.Payload)
}

func TestCopiesOfAReadingHaveOneID(t *testing.T) {
	rows := make(chan []any, 2)
	db := database(func(_ context.Context, _ string, args ...any) error {
		rows <- args
		return nil
	})
	s := shoaltest.New(t, shoal.WithSubscription("readings", []string{"sensors/#"}, db.save))
	m := shoal.Message{TopicName: "sensors/boiler", Payload: []byte("71.5"), QoS: 1}
	m.Properties.UserProperties = []packets.UserProperty{
		{Key: "shoal-key", Value: "4711"}, {Key: "shoal-time", Value: "2026-05-04T09:30:00Z"},
	}
	for range 2 {
		require.NoError(t, s.Broker().Publish(t.Context(), m))
	}
	first, second := <-rows, <-rows
	require.Equal(t, first[0], second[0])
	created, _ := first[2].(time.Time)
	require.Equal(t, time.Date(2026, 5, 4, 9, 30, 0, 0, time.UTC), created.UTC())
}
