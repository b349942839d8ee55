// Package spec has the descriptions of rules and of their results. Package bridge/rules runs them.
// These types are in a separate package, so that package admin does not link the expression
// language into programs without rules. Their JSON is that of the HTTP API.
package spec

import "time"

// Rule says what to do with the messages that match its filters. docs/bridges.md describes the
// expressions.
type Rule struct {
	// Name has 1 to 64 letters, digits, hyphens and underscores.
	Name    string   `json:"name"`
	Filters []string `json:"filters" doc:"topic filters"`
	// If is the condition. By default all messages pass.
	If       string   `json:"if,omitempty" doc:"condition, such as json.value > 30"`
	Actions  []Action `json:"actions"`
	Disabled bool     `json:"disabled,omitempty"`
	// Version is that of a rule in the table. If it is not 0, saving fails unless the stored rule
	// has this version.
	Version uint64 `json:"version,omitempty" doc:"if it is given, saving fails unless the stored rule has this version"`
}

// Action makes one message. It needs a Topic, a Bridge or both.
type Action struct {
	// Topic may have expressions in braces, such as alarms/{levels[1]}. With a Bridge, the default
	// is the topic of the message.
	Topic string `json:"topic,omitempty" doc:"with expressions in braces, such as alarms/{levels[1]}"`
	// Payload is an expression. A text becomes the payload as it is, and a map or a list as JSON.
	// Default: the payload of the message.
	Payload string `json:"payload,omitempty" doc:"expression; default: the payload of the message"`
	// Bridge is the name of the only bridge that gets the message. By default it is published.
	Bridge string `json:"bridge,omitempty" doc:"the bridge that gets the message; default: it is published"`
	// QoS is the QoS of the result. If it is nil, the QoS of the message is
	// kept.
	QoS    *int `json:"qos,omitempty" doc:"default: that of the message"`
	Retain bool `json:"retain,omitempty"`
}

// List has all rules of a cluster.
type List struct {
	Items []Status `json:"items" doc:"sorted by name"`
	// Running reports whether a node has answered that it runs the rules. If not, there are no
	// counters.
	Running bool   `json:"running" doc:"a node has answered that it runs the rules"`
	Node    string `json:"node,omitempty" doc:"which runs the rules, and whose counters these are"`
	Queued  int    `json:"queued" doc:"messages that wait for the rules"`
	// Bridges has the names that an action may use.
	Bridges []string `json:"bridges" doc:"the names that an action may use"`
}

// Status is a rule together with its statistics.
type Status struct {
	Rule Rule `json:"rule"`
	// Fixed says that the rule comes from the configuration, and not from the table.
	Fixed bool `json:"fixed,omitempty" doc:"the rule comes from the server's file, and cannot be changed here"`
	// Problem is why a rule in the table does not run.
	Problem string `json:"problem,omitempty" doc:"why the rule does not run"`
	Counters
}

// Counters say what a rule has done on one node, since it was changed or the node has started.
type Counters struct {
	Matched uint64 `json:"matched" doc:"messages that have matched a filter"`
	Passed  uint64 `json:"passed" doc:"those for which the actions have run"`
	Failed  uint64 `json:"failed" doc:"dead letters"`

	LastError      string    `json:"last_error,omitempty" doc:"needs the role read"`
	LastErrorTopic string    `json:"last_error_topic,omitempty"`
	LastErrorAt    time.Time `json:"last_error_at,omitzero"`
}

// Trial says what a rule would do with a message.
type Trial struct {
	Topic string `json:"topic"`
	// Payload is the start of the payload, with U+FFFD for bytes that are not UTF-8.
	Payload string   `json:"payload" doc:"its start, with U+FFFD for bytes that are not UTF-8"`
	Result  Result   `json:"result" enum:"no_match skipped passed failed"`
	Error   string   `json:"error,omitempty"`
	Outputs []Output `json:"outputs"`
}

// Result is the outcome of a [Trial].
type Result string

// The results.
const (
	NoMatch Result = "no_match" // no filter matches the topic
	Skipped Result = "skipped"  // the condition is false
	Passed  Result = "passed"
	Failed  Result = "failed" // the message would become a dead letter
)

// Output is a message that an [Action] would make. Its Payload is like that of a [Trial].
type Output struct {
	Bridge  string `json:"bridge,omitempty"`
	Topic   string `json:"topic"`
	Payload string `json:"payload"`
	QoS     int    `json:"qos"`
	Retain  bool   `json:"retain,omitempty"`
}
