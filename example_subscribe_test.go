package shoal_test

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal"
)

// A subscription with a Name keeps messages that were not acknowledged, and those that arrive while
// it is closed.
func ExampleSubscribeOptions() {
	ctx := context.Background()
	// With WithStorage or in a cluster, its session also survives the end of the process.
	b, err := shoal.New(shoal.WithAnonymous())
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	opts := shoal.SubscribeOptions{QoS: 1, Name: "billing", AcknowledgeByHand: true}
	sub, err := b.Subscribe(ctx, []string{"orders/#"}, opts)
	if err != nil {
		panic(err)
	}
	for _, order := range []string{"one", "two"} {
		if err := b.Publish(ctx, shoal.Message{
			TopicName: "orders/7", Payload: []byte(order),
			QoS: 1,
		}); err != nil {
			panic(err)
		}
	}
	m, err := sub.Next(ctx)
	if err != nil {
		panic(err)
	}
	fmt.Println(string(m.Payload))
	m.Acknowledge()
	if err := sub.Close(); err != nil { // the session is kept
		panic(err)
	}
	if sub, err = b.Subscribe(ctx, []string{"orders/#"}, opts); err != nil {
		panic(err)
	}
	if m, err = sub.Next(ctx); err != nil {
		panic(err)
	}
	fmt.Println(string(m.Payload))
	m.Acknowledge()
	if err := b.Shutdown(ctx); err != nil {
		panic(err)
	}
	// Output:
	// one
	// two
}
