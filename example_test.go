package shoal_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/eclipse/paho.golang/paho"
	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// The program publishes and subscribes to its own broker.
func Example() {
	ctx := context.Background()
	b, err := shoal.New(shoal.WithListen("tcp://127.0.0.1:0"), shoal.WithAnonymous())
	if err != nil {
		log.Fatal(err)
	}
	if err := b.Start(ctx); err != nil {
		log.Fatal(err)
	}
	sub, _ := b.Subscribe(ctx, []string{"hello/+"}, shoal.SubscribeOptions{QoS: 1})
	_ = b.Publish(ctx, shoal.Message{TopicName: "hello/shoal", Payload: []byte("hi"), QoS: 1})
	m, _ := sub.Next(ctx)
	fmt.Printf("%s: %s\n", m.TopicName, m.Payload)
	err = b.Shutdown(ctx)
	if err != nil {
		log.Fatal(err)
	}
	// Output: hello/shoal: hi
}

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
	sub, err = b.Subscribe(ctx, []string{"orders/#"}, opts)
	if err != nil {
		panic(err)
	}
	m, err = sub.Next(ctx)
	if err != nil {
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

// running returns a broker in which the session of "$shoal/meter" has subscribed to "plant/+/temp".
// A client's session would do as well.
func running(ctx context.Context) (*shoal.Broker, *shoal.Subscription) {
	b, err := shoal.New(shoal.WithAnonymous())
	if err != nil {
		log.Fatal(err)
	}
	if err := b.Start(ctx); err != nil {
		log.Fatal(err)
	}
	sub, err := b.Subscribe(ctx, []string{"plant/+/temp"}, shoal.SubscribeOptions{Name: "meter", QoS: 1})
	if err != nil {
		log.Fatal(err)
	}
	return b, sub
}

// In a cluster, the loop gets the clients of all nodes.
func ExampleBroker_Clients() {
	ctx := context.Background()
	b, _ := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	for c, err := range b.Clients(ctx, shoal.ClientQuery{Search: "METER"}) {
		if err != nil {
			log.Print(err) // for example, a node has not answered
			break
		}
		fmt.Println(c.ClientID, c.State, c.Subscriptions)
	}
	// Output: $shoal/meter connected 1
}

// A cursor lets a later request continue a list, on any node.
func ExampleBroker_RetainedMessagesPage() {
	ctx := context.Background()
	b, _ := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	for _, topic := range []string{"a/1", "a/2", "a/3"} {
		_ = b.Publish(ctx, shoal.Message{TopicName: topic, Payload: []byte("on"), Retain: true})
	}
	for p := (shoal.Paging{Limit: 2}); ; {
		page, err := b.RetainedMessagesPage(ctx, shoal.RetainedQuery{Filter: "a/#"}, p)
		if err != nil {
			log.Print(err)
			break
		}
		fmt.Println(len(page.Items), "from", page.Items[0].TopicName)
		p.Cursor = page.Next
		if p.Cursor == "" {
			break
		}
	}
	deleted, _ := b.DeleteRetained(ctx, "a/#")
	fmt.Println(deleted, "deleted")
	// Output:
	// 2 from a/1
	// 1 from a/3
	// 3 deleted
}

func ExampleBroker_Explain() {
	ctx := context.Background()
	b, _ := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	x, _ := b.Explain(ctx, shoal.ExplainRequest{ClientID: "$shoal/meter", Topic: "plant/7/tmp"})
	fmt.Println(x.Verdict, x.Cause)
	fmt.Println(x.Summary)
	// Output:
	// not_delivered no_matching_filter
	// No subscription of "$shoal/meter" matches "plant/7/tmp". The nearest is "plant/+/temp": level 3 is "temp" in the filter, and "tmp" in the topic.
}

func ExampleBroker_Trace() {
	ctx := context.Background()
	b, _ := running(ctx)
	defer func() { _ = b.Shutdown(ctx) }()
	trace, _ := b.Trace(ctx, shoal.TraceOptions{Filter: "plant/#", Duration: 10 * time.Second})
	_ = b.Publish(ctx, shoal.Message{TopicName: "plant/7/tmp"})
	_ = b.Publish(ctx, shoal.Message{TopicName: "plant/7/temp"})
	_ = trace.Close()
	for e := range trace.All(ctx) {
		fmt.Println(e.Text)
	}
	// Output:
	// the message on "plant/7/tmp" matches no subscription
	// "$shoal/meter" takes the message on "plant/7/temp" through "plant/+/temp" with QoS 0
	// the message on "plant/7/temp" was routed to its subscribers
}
