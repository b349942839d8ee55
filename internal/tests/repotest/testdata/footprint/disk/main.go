// Command disk is a broker with its data on the disk, for TestFootprint.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/disk"
)

func main() {
	b, err := shoal.New(
		shoal.WithListen("tcp://127.0.0.1:0"),
		shoal.WithAnonymous(),
		shoal.WithStorage(disk.Open("mqtt.db")),
	)
	if err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	if err := b.Start(ctx); err != nil {
		log.Fatal(err)
	}
	if err := b.Ready(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println("ready")
	select {}
}
