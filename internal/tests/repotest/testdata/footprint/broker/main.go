// Command broker is a broker that keeps nothing, for TestFootprint.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/shoalmq/shoal"
)

func main() {
	b, err := shoal.New(
		shoal.WithListen("tcp://127.0.0.1:0"),
		shoal.WithAnonymous(),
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
