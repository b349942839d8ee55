package postgres_test

import (
	"log"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/postgres"
	"github.com/shoalmq/shoal/storage/disk"
)

func Example() {
	_, err := shoal.New(
		shoal.WithAnonymous(),
		shoal.WithStorage(disk.Open("data/mqtt.db")),
		shoal.WithBridge(postgres.New(postgres.Config{
			DSN:     "postgres://shoal@db.example.org/plant",
			Table:   "readings",
			Filters: []string{"sensors/+/temperature"},
			Columns: []postgres.Column{
				{Name: "sensor", Value: "levels[1]"},
				{Name: "celsius", Type: "double precision", Value: "json.value"},
			},
		})),
	)
	if err != nil {
		log.Fatal(err)
	}
	// Output:
}
