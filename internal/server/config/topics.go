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

// Origin has the settings of package hook/origin.
type Origin struct {
	Filters    []string `key:"filters" empty:"literal" doc:"topic filters of the messages that get the user, the client ID and the time of arrival as User Properties, which all their readers see (default: none)"`
	AllTenants bool     `key:"all-tenants" empty:"allowed" doc:"apply the filters within each tenant too"`
}

// Sparkplug has the settings of package hook/sparkplug, which checks the prefixes.
type Sparkplug struct {
	Enabled     bool     `key:"enabled" empty:"allowed" flag:"sparkplug" doc:"retain the latest NBIRTH and DBIRTH messages below $sparkplug/certificates; set it on all nodes"`
	Prefixes    []string `key:"prefixes" empty:"literal" doc:"mount points, or prefixes that bridges add, below which births are retained too, such as sites/+ (default: none)"`
	AllTenants  bool     `key:"all-tenants" empty:"allowed" doc:"retain the births of each tenant too, within that tenant"`
	StampDeaths bool     `key:"stamp-deaths" empty:"allowed" doc:"set the timestamp of an NDEATH to the time at which the broker publishes it as a will"`
}

// check refuses keys that would have no effect.
func (s *Sparkplug) check(v *validator) {
	needsEnabled := func(key string, isSet bool) {
		if isSet && !s.Enabled {
			v.bad("sparkplug."+key, "it has no effect without sparkplug.enabled: true")
		}
	}
	needsEnabled("prefixes", len(s.Prefixes) > 0)
	needsEnabled("all-tenants", s.AllTenants)
	needsEnabled("stamp-deaths", s.StampDeaths)
}

// Stream is a stream of package streams, which checks its filters and limits.
type Stream struct {
	Filters  []string      `key:"filters" empty:"literal" doc:"topic filters of the messages that the stream keeps; within a tenant, the filters match the topics as its clients see them"`
	MaxAge   time.Duration `key:"max-age" empty:"refused" doc:"how long a message is kept (default: until max-bytes is reached)"`
	MaxBytes int           `key:"max-bytes" empty:"allowed" default:"1073741824" is:"bytes" doc:"size in bytes at which the oldest messages are removed; it applies to each tenant separately"`
}

func (s *Stream) validate(v *validator) { v.required("filters", len(s.Filters) > 0) }

// TopicRewrite is a rewrite of package hook/devicetopics, which checks its templates.
type TopicRewrite struct {
	Client string  `key:"client" empty:"literal" doc:"topic filter as the devices use it; a wildcard may have a name, as in +id; %c is the client ID and %u the user"`
	Broker string  `key:"broker" empty:"literal" doc:"the same topics as everybody else sees them, with the same wildcards; if it leaves out a named wildcard, the rewrite applies only to publishing"`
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
	v.filters("origin.filters", v.l.Origin.Filters)
	v.l.Sparkplug.check(v)
	for i, r := range v.l.Rewrites {
		if v.l.Delayed.Enabled && strings.HasPrefix(r.Broker, "$delayed/") {
			v.bad(fmt.Sprintf("rewrites[%d].broker", i),
				"a rewrite cannot delay a message; the client must publish to $delayed itself")
		}
	}
}
