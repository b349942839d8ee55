package shoal_test

import (
	"context"
	"fmt"

	"github.com/eclipse/paho.golang/paho"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

func ExampleBroker_Ban() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous())
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()
	if err := b.Ban(ctx, shoal.Ban{ClientID: "toaster", Reason: "burns everything"}); err != nil {
		panic(err)
	}

	conn, err := b.Dial(ctx) // for clients in other programs: the address of a listener
	if err != nil {
		panic(err)
	}
	client := paho.NewClient(paho.ClientConfig{Conn: conn})
	answer, _ := client.Connect(ctx, &paho.Connect{ClientID: "toaster", CleanStart: true})
	fmt.Println(packets.ReasonCode(answer.ReasonCode), "-", answer.Properties.ReasonString)
	// Output: Banned - this client is banned: burns everything
}
