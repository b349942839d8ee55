package shoal_test

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal"
)

// The program responds to requests, and sends one.
func ExampleBroker_Request() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous())
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()

	sub, err := b.Subscribe(ctx, []string{"sum"}, shoal.SubscribeOptions{QoS: 1})
	if err != nil {
		panic(err)
	}
	go func() {
		_ = sub.Each(ctx, func(m shoal.Message) {
			answer := shoal.Message{TopicName: m.Properties.ResponseTopic.Value, Payload: []byte("3")}
			answer.Properties.CorrelationData = m.Properties.CorrelationData
			_ = b.Publish(ctx, answer)
		})
	}()
	m, err := b.Request(ctx, shoal.Message{TopicName: "sum", Payload: []byte("1+2")})
	fmt.Println(string(m.Payload), err)
	// Output: 3 <nil>
}
