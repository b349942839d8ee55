package config

import (
	"fmt"
)

// MessageRule is a rule of package bridge/rules, which checks its expressions.
type MessageRule struct {
	Name     string       `key:"name" empty:"allowed" is:"name" doc:"name of the message rule"`
	Filters  []string     `key:"filters" empty:"literal" doc:"topic filters of the messages that the rule gets"`
	If       string       `key:"if" empty:"refused" is:"expression" doc:"condition, such as json.value > 30 (default: all messages pass)"`
	Actions  []RuleAction `key:"actions" doc:"what the rule makes of a message"`
	Disabled bool         `key:"disabled" empty:"refused" doc:"turn the rule off, so that it gets no messages"`
}

// RuleFile is a file with one rule for the table.
type RuleFile struct {
	MessageRule
	Version uint64 `key:"version" empty:"allowed"`
}

// ParseRule parses a file with one rule. It has the keys of a rule in the server's file, but no
// variables, because their values would be stored and shown.
func ParseRule(path string, data []byte) (*RuleFile, error) {
	f := new(RuleFile)
	d := &decoder{origins: make(map[string]string)}
	if err := d.decode(path, data, f); err != nil {
		return nil, err
	}
	v := &validator{givenBy: func(key string) string { return key + " in " + d.origins[key] }}
	for i, a := range f.Actions {
		v.word(fmt.Sprintf("actions[%d].qos", i), a.QoS, "", "0", "1", "2")
	}
	return f, joinMistakes(v.errs)
}

// RuleAction is an action of a MessageRule.
type RuleAction struct {
	Topic   string `key:"topic" empty:"literal" is:"expression" doc:"topic of the result, with expressions in braces (default with a bridge: the topic of the original message)"`
	Payload string `key:"payload" empty:"refused" is:"expression" doc:"expression for the payload of the result (default: the same as in the original message)"`
	Bridge  string `key:"bridge" empty:"refused" is:"name" doc:"the only bridge that gets the result (default: it is published)"`
	QoS     string `key:"qos" empty:"allowed" is:"word" doc:"QoS of the result: 0, 1 or 2 (default: the same as in the original message)"`
	Retain  bool   `key:"retain" empty:"allowed" doc:"retain the result"`
}

// Level returns the QoS of an action that has been checked, or nil for that of the message.
func (a *RuleAction) Level() *int {
	if a.QoS == "" {
		return nil
	}
	return new(int(a.QoS[0] - '0'))
}

// RuleEngine has the settings for all rules, also for those of shoalctl and the dashboard.
type RuleEngine struct {
	DeadLetterPrefix string `key:"dead-letter-prefix" empty:"allowed" default:"$dead-letter/rule/" doc:"prefix of the dead-letter topic for messages that a message rule cannot handle; the name of the rule follows it"`
	QueuedBytes      int    `key:"queued-bytes" empty:"allowed" default:"1073741824" is:"bytes" doc:"capacity in bytes of the queue of the message rules; limits.queued-bytes applies instead if it is larger"`
}

func (v *validator) messageRules(all []MessageRule) {
	seen := make(map[string]bool)
	for i, r := range all {
		path := fmt.Sprintf("rules[%d]", i)
		if seen[r.Name] && r.Name != "" {
			v.bad(path+".name", "another rule has this name")
		}
		seen[r.Name] = true
		v.filters(path+".filters", r.Filters)
		for j, a := range r.Actions {
			action := fmt.Sprintf("%s.actions[%d]", path, j)
			v.word(action+".qos", a.QoS, "", "0", "1", "2")
		}
	}
}
