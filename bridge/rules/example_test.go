package rules_test

import (
	"context"
	"fmt"
	"log"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
)

func Example() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx := context.Background()
	b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous())
	check(err)
	e, err := rules.New(b, rules.Config{Rules: []spec.Rule{{
		Name: "too-hot", Filters: []string{"sensors/+/temperature"}, If: "json.value > 30",
		Actions: []spec.Action{{Topic: "alarms/{levels[1]}", Payload: "{celsius: json.value}"}},
	}}})
	check(err)
	check(b.Start(ctx))
	defer func() { check(b.Shutdown(ctx)) }()
	go e.Run(ctx)
	check(e.Ready(ctx))

	alarms, err := b.Subscribe(ctx, []string{"alarms/#"}, shoal.SubscribeOptions{QoS: 1})
	check(err)
	check(b.Publish(ctx, shoal.Message{
		TopicName: "sensors/hall/temperature", Payload: []byte(`{"value": 31.5}`), QoS: 1,
	}))
	m, err := alarms.Next(ctx)
	check(err)
	fmt.Println(m.TopicName, string(m.Payload))
	// Output: alarms/hall {"celsius":31.5}
}
