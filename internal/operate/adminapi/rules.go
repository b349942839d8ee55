package adminapi

// The rules themselves are the types of package bridge/rules/spec.

// RuleRef names a rule.
type RuleRef struct {
	Name string `json:"name"`
}

// Try asks what a rule, which need not be saved, would do with a message.
type Try[Rule any] struct {
	Rule      Rule   `json:"rule" audit:"-"`
	Topic     string `json:"topic"`
	QoS       uint8  `json:"qos,omitempty"`
	Retain    bool   `json:"retain,omitempty"`
	Publisher string `json:"publisher,omitempty" doc:"ClientID"`
	User      string `json:"user,omitempty" doc:"the user of the publisher"`
	Payload
	Properties
}

// RuleWatchRequest asks what a rule, which need not be saved, would do with the live traffic.
type RuleWatchRequest struct {
	Rule    string `json:"rule" doc:"the rule as JSON"`
	Seconds int    `json:"seconds,omitempty" doc:"default and at most 3600"`
}

// TopicRef is a topic.
type TopicRef struct {
	Topic string `json:"topic"`
}

// Takers are the rules and the bridges whose filters match a topic.
type Takers struct {
	Rules   []string `json:"rules,omitempty" doc:"rules whose filters match; their conditions are not checked"`
	Bridges []string `json:"bridges,omitempty" doc:"bridges whose filters match"`
}
