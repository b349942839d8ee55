// Package rules is a rule engine: it filters and transforms messages, and republishes them or
// passes them to a bridge. A rule has topic filters, a condition and actions, with expressions in
// the language of github.com/expr-lang/expr. docs/bridges.md describes them.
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
// While there are rules, the engine runs one bridge, "shoal.rules", for all of them. The bridge's
// session subscribes to the rules' filters, so a publisher waits only until its message is in that
// session. A rule that does not match costs nothing but an entry in the subscription index.
//
// The bridge is active on one node. It handles one message after another, and acknowledges each
// when the results have been accepted. So a rule runs at least once for each message of QoS 1 and
// 2, and twice only after a failure. While there are no rules, the engine has neither a session nor
// a bridge. A new rule does not get the retained messages that exist already.
//
// The counters of a rule, such as the metric shoal_rule_matched_total, belong to the node that runs
// the rules. They start again when the rule changes.
//
// # Results
//
// A result keeps the MQTT 5 properties of its message. If the action gives it a new payload, it
// loses the Content Type and the Payload Format Indicator. A result is a new message, so it may
// cross a bridge that the original message has already crossed. Only the number of these crossings
// is kept.
//
// A result that is published gets the User Property shoal-key, so that it has the same ID if the
// rule runs twice; see shoal.Message.ID. The exception is the result of a QoS 0 message that was
// not queued and has no key.
//
// An action may give a result to a bridge that has no entry for the result's topic. A bridge to
// MQTT then sends the result with at most QoS 1. A bridge to Kafka follows its first entry in Out.
//
// The payload of an action is an expression. A number or a text becomes the payload as it is, so ""
// gives an empty one.
//
// An expression in a topic that reads payload, json, properties or client fills at most one level,
// and never the first one or the tenant. If its value is empty or has "/", "+" or "#", the message
// becomes a dead letter. An expression that reads only the topic may fill several levels, as in
// "archive/{topic}" or "{levels[0]}/copy/{levels[1:]}". No expression can start a topic with "$".
// With "$shoal/tenant/{levels[2]}/alarms", the result stays in the tenant of its message.
//
// If the broker cannot accept a result, all rules wait until it can. If the rules change meanwhile,
// the new rules apply to the waiting messages. If a bridge refuses a result, all rules wait too,
// and try again at intervals of up to 30 s. Each attempt repeats the earlier actions for that
// message.
//
// # Loops
//
// The session does not get what the bridge publishes. Instead the bridge applies the other rules to
// such a message at once. It therefore knows which rules led to the message, and skips them, which
// prevents loops. At most 1,000 results of one message go on to other rules.
//
// # Numbers
//
// Numbers are never silently changed: if a value cannot stay exact, the message becomes a dead
// letter. A copied number keeps all its digits. Whole numbers are calculated exactly up to 308
// digits; write a long one as int("89490200001234567891"). Fractions have the precision of a
// float64. It is an error if a digit before the point would be rounded, and so is a division by
// zero, or invalid UTF-8 in JSON.
//
// # Limits of expressions
//
// There can be 5,000 rules, each with 16 filters and 16 actions. The following limits also apply to
// the columns of package bridge/postgres.
//
//   - An expression has at most 16 KiB and 2,000 nodes in its syntax tree. It cannot use uniq, and
//     the pattern of matches must be a constant.
//   - In one evaluation, json and fromJSON together read at most 4 MiB. They ignore a byte order
//     mark.
//   - An evaluation creates at most 8,388,608 bytes and elements, of which a map takes 16 or more.
//     A list or a map that is its result has at most 32 MiB.
//   - The loops of an evaluation run at most 1,000,000 iterations. Loops and sorting take at most
//     one second.
//   - The text of a date, a duration or a time zone has at most 256 bytes. Time zones need no files
//     on the machine.
package rules
