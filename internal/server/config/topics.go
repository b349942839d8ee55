package config

import (
	"fmt"
	"strings"
	"time"
)

// Delayed has the settings of package hook/delayed.
type Delayed struct {
	Enabled  bool          `key:"enabled" flag:"delayed" doc:"publish messages to $delayed/SECONDS/TOPIC later; otherwise that is an ordinary topic"`
	Messages int           `key:"messages" default:"100000" doc:"maximum number of delayed messages that wait"`
	Bytes    int           `key:"bytes" default:"134217728" is:"bytes" doc:"maximum size of the delayed messages that wait in bytes"`
	Longest  time.Duration `key:"longest" doc:"maximum delay (default: about 50 days)"`
}

// TopicRewrite is a rewrite of package hook/devicetopics, which checks its templates.
type TopicRewrite struct {
	Client string  `key:"client" doc:"topic filter as the devices spell it; a wildcard may have a name, as in +id; %c is the client ID and %u the user"`
	Broker string  `key:"broker" doc:"what everybody else calls these topics, with the same wildcards; if it leaves out a named one, the rewrite applies only to publishing"`
	For    Clients `key:"for"`
}

// AtConnect is a subscription of package hook/devicetopics.
type AtConnect struct {
	Filter string  `key:"filter" doc:"topic filter; %c is the client ID and %u the user"`
	QoS    int     `key:"qos" default:"1" doc:"QoS of the subscription: 0, 1 or 2"`
	For    Clients `key:"for"`
}

// Clients chooses clients. One must be in each list that is not empty.
type Clients struct {
	Listeners []string `key:"listeners" doc:"only for clients of the listeners with these addresses"`
	Users     []string `key:"users" doc:"only for these users"`
	Groups    []string `key:"groups" doc:"only for users in one of these groups"`
}

func (v *validator) deviceTopics() {
	for i, s := range v.l.Subscriptions {
		v.oneOf(fmt.Sprintf("subscriptions[%d].qos", i), s.QoS, 0, 2)
		v.clients(fmt.Sprintf("subscriptions[%d].for", i), s.For)
	}
	for i, r := range v.l.Rewrites {
		v.clients(fmt.Sprintf("rewrites[%d].for", i), r.For)
		if v.l.Delayed.Enabled && strings.HasPrefix(r.Broker, "$delayed/") {
			v.bad(fmt.Sprintf("rewrites[%d].broker", i),
				"a rewrite cannot delay a message; the client must publish to $delayed itself")
		}
	}
}

// clients refuses an empty list, which would mean all clients.
func (v *validator) clients(path string, c Clients) {
	for i, list := range [][]string{c.Listeners, c.Users, c.Groups} {
		key := path + "." + [...]string{"listeners", "users", "groups"}[i]
		if len(list) == 0 && v.given(key) {
			v.bad(key, "the list is empty; name somebody, or remove it to mean all clients")
		}
	}
}
