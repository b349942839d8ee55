// Command embed is an application with an MQTT broker inside. It is also a client of its own
// broker, without a network connection, and answers each message to ping with one to pong.
package main

import (
	"context"
	"flag"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
)

func main() {
	listen := flag.String("listen", "tcp://127.0.0.1:1883", "where clients connect")
	flag.Parse()
	b, err := shoal.New(
		shoal.WithListen(*listen),
		shoal.WithAuthenticator(auth.Local()), // only clients on this machine may connect
		shoal.WithLogger(slog.Default()),
	)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	if err := b.Start(ctx); err != nil {
		log.Fatal(err)
	}

	// The application publishes and subscribes without a network connection.
	pings, err := b.Subscribe(ctx, []string{"ping"}, shoal.SubscribeOptions{QoS: 1})
	if err != nil {
		log.Fatal(err)
	}
	for m, err := range pings.All(ctx) { // until Ctrl-C, or until pings overflow
		if err != nil {
			log.Print(err)
			break
		}
		pong := shoal.Message{TopicName: "pong", Payload: m.Payload, QoS: 1}
		if err := b.Publish(ctx, pong); err != nil {
			log.Print(err)
		}
	}

	stop()
	if err := b.Shutdown(context.Background()); err != nil {
		log.Fatal(err)
	}
}
