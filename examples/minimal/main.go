// Command minimal is the smallest program with an MQTT broker inside. It accepts every client, so
// it listens only on this machine.
package main

import (
	"context"
	"log"

	"github.com/shoalmq/shoal"
)

func main() {
	b, err := shoal.New(shoal.WithListen("tcp://127.0.0.1:1883"), shoal.WithAnonymous())
	if err != nil {
		log.Fatal(err)
	}
	if err := b.Run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
