package shoal_test

import (
	"context"
	"fmt"
	"sync"

	"github.com/eclipse/paho.golang/paho"

	"github.com/shoalmq/shoal"
)

// gateKeeper prints which clients connect and disconnect.
type gateKeeper struct{ left sync.WaitGroup }

func (d *gateKeeper) Connected(e shoal.ConnectedEvent) {
	fmt.Println(e.Client.ClientID, "has come from", e.Client.Listener)
}

func (d *gateKeeper) Disconnected(e shoal.DisconnectedEvent) {
	fmt.Println(e.Client.ClientID, "has gone")
	d.left.Done()
}

// A value can have the methods of several observers.
func ExampleConnectObserver() {
	d := new(gateKeeper)
	d.left.Add(1)
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(d))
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
	login := &paho.Connect{ClientID: "meter", CleanStart: true, KeepAlive: 30}
	if _, err := client.Connect(ctx, login); err != nil {
		panic(err)
	}
	_ = client.Disconnect(&paho.Disconnect{})
	d.left.Wait()
	// Output:
	// meter has come from inprocess
	// meter has gone
}

// losses prints the dropped messages.
type losses struct{ told chan struct{} }

func (l losses) MessageDropped(e shoal.DroppedEvent) {
	fmt.Println(e.TopicName, e.Reason)
	close(l.told)
}

func ExampleDropObserver() {
	l := losses{make(chan struct{})}
	ctx := context.Background()
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(l))
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	defer func() { _ = b.Shutdown(ctx) }()

	sub, err := b.Subscribe(ctx, []string{"#"}, shoal.SubscribeOptions{Buffer: 1})
	if err != nil {
		panic(err)
	}
	defer func() { _ = sub.Close() }()
	for _, name := range []string{"first", "second"} { // the second finds the queue full
		if err := b.Publish(ctx, shoal.Message{TopicName: name}); err != nil {
			panic(err)
		}
	}
	<-l.told
	// Output: second queue_full
}
