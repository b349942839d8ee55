package shoal_test

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal"
)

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
