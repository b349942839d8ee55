package config

import (
	"regexp"
	"strings"
)

// commonKey matches the keys that must be the same on all nodes, and that the library does not
// compare by itself. Its first group is the name by which the status calls such a key. Addresses,
// files and secrets are left out, because each node may have its own.
var commonKey = regexp.MustCompile(`^(redis\.queues-in-memory|rewrites|subscriptions|` +
	`rule-engine\.[a-z-]+|response-information|bridges\.[^.]+\.(type|spread|table|columns|` +
	`all-tenants|events|events-topic|event-filters|delivery-filters|body|out|in|topics))($|[.\[])`)

// Common returns the values that must be the same on all nodes, by key. The items of a list are one
// value.
func (l *Loaded) Common() map[string]string {
	values := map[string]string{"rewrites": "", "subscriptions": ""}
	for _, n := range l.Bridges { // an empty list has no leaves
		for _, list := range []string{"columns", "out", "in", "topics"} {
			values[strings.Join([]string{"bridges", n.Name, list}, ".")] = ""
		}
	}
	lines := make(map[string][]string)
	for _, leaf := range allLeaves(&l.Config) {
		m := commonKey.FindStringSubmatch(leaf.path)
		if m != nil && !strings.HasSuffix(leaf.path, ".listeners") {
			lines[m[1]] = append(lines[m[1]], leaf.path+"="+text(leaf.value)+"\n")
		}
	}
	for key := range lines {
		values[key] = strings.Join(lines[key], "")
	}
	return values
}
