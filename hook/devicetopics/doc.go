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
// A topic is rewritten first, then it gets the client's mount point, and then the permissions are
// checked on the result. The subscriptions go through the same three steps.
//
// %c stands for the ClientID, %u for the name of the user, and %% for a percent sign. A rule is
// skipped, with a warning in the log, for a client whose name is empty, starts with "$", or has a
// slash or a wildcard, because that would reach topics that the rule is not meant for.
//
// # Rewrites
//
// The first rewrite that matches applies, once, to the topics of PUBLISH, SUBSCRIBE and
// UNSUBSCRIBE, to wills and to Response Topics. "$delayed/SECONDS/" and "$share/GROUP/" are removed
// before that, so a rewrite cannot make a message a delayed one. No wildcard stands for a first
// level that starts with "$".
//
// A subscription is rewritten only if Client covers all of it: with "old/+/temp", "old/a/temp" is
// rewritten, and "old/#" is not. Its messages are translated back, also retained and queued ones.
// If another subscription of the client matches too, it gets the message once, rewritten.
//
// # Subscriptions
//
// In a new session, they are active on all nodes before the CONNACK, and get their retained
// messages. One that the client's permissions do not allow is left out, and "shoalctl clients show"
// names it. A persistent session keeps a subscription after its rule is removed, until "shoalctl
// clients unsubscribe" ends it.
package devicetopics
