package inspect

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/topics"
)

// matchOf returns a filter without "$share/name/", or without the levels that name a stream.
func matchOf(filter string) string {
	if share, shared, _ := topics.ParseShare(filter); shared {
		return share.Filter
	}
	if f, ok := naming.ParseStreamFilter(filter); ok {
		return f.FullTopics()
	}
	return filter
}

// nearest returns the filter that needs the fewest changes to match a topic, or "" if there are no
// subscriptions.
func nearest(subs []monitor.ClientSubscription, topic string) (best string) {
	least := -1
	for i := range subs {
		filter := matchOf(subs[i].TopicFilter)
		// If a level is missing or too many, the wildcards stand for the wrong levels.
		d := min(setting.EditDistance(instantiate(filter, topic), topic),
			setting.EditDistance(filter, topic))
		if least < 0 || d < least {
			best = subs[i].TopicFilter
			least = d
		}
	}
	return best
}

// instantiate replaces the wildcards of a filter by the levels of a topic at their places.
func instantiate(filter, topic string) string {
	levels, other := strings.Split(filter, "/"), strings.Split(topic, "/")
	for i, level := range levels {
		if level == "#" {
			return strings.Join(append(levels[:i], other[min(i, len(other)):]...), "/")
		}
		if level == "+" && i < len(other) {
			levels[i] = other[i]
		}
	}
	return strings.Join(levels, "/")
}

// difference says why a filter does not match a topic.
func difference(filter, topic string) string {
	levels, other := strings.Split(filter, "/"), strings.Split(topic, "/")
	switch {
	case topic[0] == '$' && (filter[0] == '#' || filter[0] == '+'):
		return `a wildcard in the first level does not match a topic that starts with "$"`
	case topics.Match(strings.ToLower(filter), strings.ToLower(topic)):
		return "they differ in upper and lower case"
	case (levels[0] == "") != (other[0] == "") && levels[0] != "+":
		return "only one of them starts with a slash, which makes an empty first level"
	}
	for i, level := range levels[:min(len(levels), len(other))] {
		if level != "+" && level != other[i] {
			return fmt.Sprintf("level %d is %.100q in the filter, and %.100q in the topic", i+1, level,
				other[i])
		}
	}
	text := fmt.Sprintf("the filter has %d levels, and the topic %d", len(levels), len(other))
	if len(levels) < len(other) && slices.Contains(levels, "+") {
		text += `; "+" stands for one level, and "#" for any number`
	}
	return text
}
