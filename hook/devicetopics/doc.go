// Package devicetopics adapts the broker to devices whose firmware cannot be changed. It rewrites
// their topics, and subscribes for them when they connect.
//
//	hook, err := devicetopics.New(devicetopics.Config{
//		Rewrites: []devicetopics.Rewrite{
//			{Client: "temp", Broker: "sensors/%c/temperature", For: devicetopics.Clients{Groups: old}},
//		},
//		Subscriptions: []devicetopics.Subscription{{Filter: "commands/%c/#", QoS: 1}},
//	})
//	b, err := shoal.New(shoal.WithHook(hook), …)
//
// A topic is rewritten first, then it gets the client's mount point, and then the rights are
// checked on the result. The subscriptions go through the same three steps.
//
// %c stands for the ClientID, %u for the name of the user, and %% for a percent sign. A rule is
// skipped, with a warning in the log, for a client whose name is empty, begins with "$", or has a
// slash or a wildcard, because that would reach other topics than the rule means.
package devicetopics
