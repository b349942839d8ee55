// Package rules reshapes messages and publishes them again, or gives them to a bridge. A rule has
// topic filters, a condition and actions, with expressions of github.com/expr-lang/expr.
// docs/bridges.md describes them.
//
//	e, err := rules.New(b, rules.Config{Rules: []spec.Rule{{
//		Name: "too-hot", Filters: []string{"sensors/+/temperature"}, If: "json.value > 30",
//		Actions: []spec.Action{{Topic: "alarms/{levels[1]}", Payload: "{celsius: json.value}"}},
//	}}})
//	…
//	go e.Run(ctx)
//
// Rules come from the configuration, and from the broker's table "shoal.rules", where [Engine.Put]
// stores them for the whole cluster. admin.Config.Rules makes them part of the HTTP API.
//
// # Delivery
//
// While there are rules, the engine adds one bridge for all of them, "shoal.rules". Its session has
// their filters, so a publisher waits only until that session has its message, and a rule that does
// not match costs nothing but its place in the index of subscriptions. The bridge is active on one
// node. It handles one message after another, and acknowledges each when the messages that it has
// made of it are accepted. So a rule runs at least once for each message of QoS 1 and 2, and twice
// only after a failure. It has no session, and no bridge, while there are no rules.
//
// # Loops
//
// The session does not get what the bridge publishes. Instead the bridge applies the other rules to
// such a message at once. It knows then which rules have led to the message, and leaves those out.
package rules
