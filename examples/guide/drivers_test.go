package guide

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/postgres"
	"github.com/shoalmq/shoal/bridge/kafka"
	"github.com/shoalmq/shoal/storage/disk"
)

// withDrivers returns a broker that stores its data in a file, finds its users in PostgreSQL and
// sends messages to Kafka.
func withDrivers(database, kafkaBroker string) (*shoal.Broker, error) {
	users, err := postgres.New(postgres.Config{DSN: database})
	if err != nil {
		return nil, err
	}
	return shoal.New(
		shoal.WithListen("tcp://127.0.0.1:1883"),
		shoal.WithStorage(disk.Open("data/mqtt.db")),
		shoal.WithAuthenticator(users),
		shoal.WithBridge(kafka.New(kafka.Config{
			Brokers: []string{kafkaBroker},
			Out:     []kafka.Out{{Filters: []string{"sensors/#"}, Topic: "sensors"}},
		})),
	)
}

func TestBrokerWithDrivers(t *testing.T) {
	_, err := withDrivers("postgres://shoal:secret@127.0.0.1:5432/shoal", "127.0.0.1:9092")
	require.NoError(t, err)
}
