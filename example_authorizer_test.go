package shoal_test

import (
	"context"
	"fmt"

	"github.com/eclipse/paho.golang/paho"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// tenants accepts everyone, and allows subscriptions only below "public/".
type tenants struct{}

func (tenants) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "guest"}, nil
}

func (tenants) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Action == shoal.ActionSubscribe && !topics.Covers("public/#", r.Topic) {
		return &shoal.Error{ReasonCode: packets.NotAuthorized}
	}
	return nil
}

// This Authorizer allows the subscriptions that a filter covers.
func ExampleAuthorizer() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAuthenticator(tenants{}))
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()

	conn, err := b.Dial(ctx) // for clients in other programs: the address of a listener
	if err != nil {
		panic(err)
	}
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	if _, err := client.Connect(ctx, &paho.Connect{CleanStart: true, KeepAlive: 30}); err != nil {
		panic(err)
	}
	for _, filter := range []string{"public/+", "#"} {
		answer, _ := client.Subscribe(ctx, &paho.Subscribe{
			Subscriptions: []paho.SubscribeOptions{{Topic: filter}},
		})
		fmt.Println(filter, packets.ReasonCode(answer.Reasons[0]))
	}
	_ = client.Disconnect(&paho.Disconnect{})
	// Output:
	// public/+ Success
	// # Not authorized
}
