package shoal_test

import (
	"context"
	"fmt"
	"time"

	"github.com/shoalmq/shoal"
)

// printer is a bridge that prints messages.
type printer struct{ done chan struct{} }

func (*printer) Name() string           { return "printer" }
func (*printer) Bind(*shoal.BridgeHost) {}

func (p *printer) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"news/#"}, QoS: 1})
	if err != nil {
		return err
	}
	for {
		m, err := sub.Next(ctx)
		if err != nil {
			return err
		}
		fmt.Printf("%s: %s\n", m.TopicName, m.Payload)
		m.Acknowledge() // after this, the message is not delivered again
		p.done <- struct{}{}
	}
}

// A bridge has a persistent session, so it misses no message while it does not run.
func ExampleWithBridge() {
	ctx := context.Background()
	p := &printer{done: make(chan struct{}, 1)}
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithBridge(p))
	if err != nil {
		panic(err)
	}
	if err := b.Start(ctx); err != nil {
		panic(err)
	}
	for b.Metrics().Subscriptions == 0 { // until it has subscribed
		time.Sleep(time.Millisecond)
	}
	if err := b.Publish(ctx, shoal.Message{
		TopicName: "news/1", Payload: []byte("hello"),
		QoS: 1,
	}); err != nil {
		panic(err)
	}
	<-p.done
	if err := b.Shutdown(ctx); err != nil {
		panic(err)
	}
	// Output: news/1: hello
}
