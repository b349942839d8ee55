package config

import (
	"fmt"
	"strings"
	"time"
)

// Delayed has the settings of package hook/delayed.
type Delayed struct {
	Enabled  bool          `key:"enabled" empty:"allowed" flag:"delayed" doc:"publish messages to $delayed/SECONDS/TOPIC later; otherwise that is an ordinary topic"`
	Messages int           `key:"messages" empty:"allowed" default:"100000" doc:"maximum number of delayed messages that wait"`
	Bytes    int           `key:"bytes" empty:"allowed" default:"134217728" is:"bytes" doc:"maximum size of the delayed messages that wait in bytes"`
	Longest  time.Duration `key:"longest" empty:"allowed" doc:"maximum delay (default: about 50 days)"`
}

// Stream is a stream of package streams, which checks its filters and limits.
type Stream struct {
	Filters  []string      `key:"filters" empty:"literal" doc:"topic filters of the messages that the stream keeps; in a tenant, as its clients know the topics"`
	MaxAge   time.Duration `key:"max-age" empty:"refused" doc:"how long a message is kept (default: until max-bytes is reached)"`
	MaxBytes int           `key:"max-bytes" empty:"allowed" default:"1073741824" is:"bytes" doc:"size in bytes at which the oldest messages go, for each tenant"`
}

func (s *Stream) validate(v *validator) { v.required("filters", len(s.Filters) > 0) }

// TopicRewrite is a rewrite of package hook/devicetopics, which checks its templates.
type TopicRewrite struct {
	Client string  `key:"client" empty:"literal" doc:"topic filter as the devices spell it; a wildcard may have a name, as in +id; %c is the client ID and %u the user"`
	Broker string  `key:"broker" empty:"literal" doc:"what everybody else calls these topics, with the same wildcards; if it leaves out a named one, the rewrite applies only to publishing"`
	For    Clients `key:"for" empty:"refused"`
}

// AtConnect is a subscription of package hook/devicetopics.
type AtConnect struct {
	Filter string  `key:"filter" empty:"literal" doc:"topic filter; %c is the client ID and %u the user"`
	QoS    int     `key:"qos" empty:"allowed" default:"1" doc:"QoS of the subscription: 0, 1 or 2"`
	For    Clients `key:"for" empty:"refused"`
}

// Clients chooses clients. One must be in each list that is not empty.
type Clients struct {
	Listeners []string `key:"listeners" empty:"refused" doc:"only for clients of the listeners with these addresses"`
	Users     []string `key:"users" empty:"refused" doc:"only for these users"`
	Groups    []string `key:"groups" empty:"refused" doc:"only for users in one of these user groups"`
}

func (v *validator) deviceTopics() {
	for i, s := range v.l.Subscriptions {
		v.oneOf(fmt.Sprintf("subscriptions[%d].qos", i), s.QoS, 0, 2)
	}
	for i, r := range v.l.Rewrites {
		if v.l.Delayed.Enabled && strings.HasPrefix(r.Broker, "$delayed/") {
			v.bad(fmt.Sprintf("rewrites[%d].broker", i),
				"a rewrite cannot delay a message; the client must publish to $delayed itself")
		}
	}
}
