package shoal_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/shoalmq/shoal"
)

// Two editors have read the same record. The second one is told that it has changed.
func ExampleBroker_Table() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous())
	if err == nil {
		err = b.Start(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
	devices := b.Table("devices")
	read, err := devices.Get(ctx, "pump-1")
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()
	for _, place := range []string{"cellar", "roof"} {
		read.Value = []byte(place)
		_, err := devices.Put(ctx, read)
		fmt.Println(place, "is in conflict:", errors.Is(err, shoal.ErrConflict))
	}
	// Output:
	// cellar is in conflict: false
	// roof is in conflict: true
}
