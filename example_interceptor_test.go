package shoal_test

import (
	"context"
	"fmt"

	"github.com/eclipse/paho.golang/paho"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// stamp is an interceptor that adds the ClientID of the sender to each message.
type stamp struct{}

func (stamp) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	e.Message.Properties.UserProperties = append(e.Message.Properties.UserProperties,
		packets.UserProperty{Key: "from", Value: e.Client.ClientID})
	return nil
}

func ExamplePublishInterceptor() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(stamp{}))
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()
	sub, err := b.Subscribe(ctx, []string{"#"}, shoal.SubscribeOptions{})
	if err != nil {
		panic(err)
	}

	conn, err := b.Dial(ctx) // for clients in other programs: the address of a listener
	if err != nil {
		panic(err)
	}
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	login := &paho.Connect{ClientID: "meter", CleanStart: true, KeepAlive: 30}
	if _, err := client.Connect(ctx, login); err != nil {
		panic(err)
	}
	_, err = client.Publish(ctx, &paho.Publish{Topic: "power", QoS: 1, Payload: []byte("42")})
	if err != nil {
		panic(err)
	}
	_ = client.Disconnect(&paho.Disconnect{})
	m, err := sub.Next(ctx)
	fmt.Println(m.TopicName, string(m.Payload), m.Properties.UserProperties, err)
	// Output: power 42 [{from meter}] <nil>
}
