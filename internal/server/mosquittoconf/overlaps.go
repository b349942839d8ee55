package mosquittoconf

import (
	"cmp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/topics"
)

// In Shoal, the first entry that matches gives a message its topic and its QoS. In mosquitto, the
// first line with a prefix that matches gives it its topic. And each line is a subscription, so the
// message waits in an outage if any matching line has a QoS above 0. This file turns lines into
// entries that give each message mosquitto's topic, and the highest QoS of its lines.

// resolveOverlaps returns the entries for the topic lines of a bridge. They are the lines as they
// are, unless that would change what happens to a message.
func resolveOverlaps(lines []bridgeTopic) (entries []bridgeTopic, changed bool) {
	outLines, inLines := only("out", lines), only("in", lines)
	out, in := firstMatchOrder(outLines), firstMatchOrder(inLines)
	if slices.Equal(out, outLines) && slices.Equal(in, inLines) {
		return lines, false
	}
	if !slices.Equal(withDirection("in", out), in) {
		return slices.Concat(out, in), true
	}
	return withDirection("both", out), true
}

// only returns the lines for one direction.
func only(direction string, lines []bridgeTopic) []bridgeTopic {
	lines = slices.DeleteFunc(slices.Clone(lines), func(t bridgeTopic) bool {
		return t.Direction != direction && t.Direction != "both"
	})
	return withDirection(direction, lines)
}

func withDirection(direction string, lines []bridgeTopic) []bridgeTopic {
	lines = slices.Clone(lines)
	for i := range lines {
		lines[i].Direction = direction
	}
	return lines
}

// sourcePrefix is the prefix on the broker from which the messages come.
func (t bridgeTopic) sourcePrefix() string {
	if t.Direction == "in" {
		return t.RemotePrefix
	}
	return t.LocalPrefix
}

// source is the filter on the broker from which the messages come.
func (t bridgeTopic) source() string { return t.sourcePrefix() + t.Filter }

func (t bridgeTopic) hasPrefix() bool { return t.LocalPrefix+t.RemotePrefix != "" }

// firstMatchOrder returns the entries for lines of one direction.
func firstMatchOrder(lines []bridgeTopic) (entries []bridgeTopic) {
	if !overlap(lines) {
		return lines
	}
	lines = slices.Clone(lines)
	for i := range lines {
		for _, later := range lines[i+1:] {
			if later.source() == lines[i].source() { // it replaces the subscription
				lines[i].QoS = later.QoS
			}
		}
	}
	byQoS := slices.Clone(lines)
	slices.SortStableFunc(byQoS, func(a, b bridgeTopic) int { return cmp.Compare(b.QoS, a.QoS) })
	add := func(t bridgeTopic) {
		hides := func(e bridgeTopic) bool { return topics.Covers(e.source(), t.source()) }
		if !slices.ContainsFunc(entries, hides) {
			entries = append(entries, t)
		}
	}
	for _, t := range lines {
		if !t.hasPrefix() {
			continue
		}
		for _, higher := range byQoS {
			if higher.QoS <= t.QoS || !topics.Overlap(t.source(), higher.source()) {
				continue
			}
			part := t
			part.QoS = higher.QoS
			var ok bool
			part.Filter, ok = strings.CutPrefix(intersection(t.source(), higher.source()),
				t.sourcePrefix())
			if ok {
				add(part)
			}
		}
		add(t)
	}
	for _, t := range byQoS {
		add(t)
	}
	return entries
}

// overlap reports whether a message can match several of the lines.
func overlap(lines []bridgeTopic) bool {
	for i, t := range lines {
		for _, earlier := range lines[:i] {
			if topics.Overlap(earlier.source(), t.source()) {
				return true
			}
		}
	}
	return false
}

// intersection returns the filter for the topics that two overlapping filters both match.
func intersection(one, other string) string {
	a, b := strings.Split(one, "/"), strings.Split(other, "/")
	var levels []string
	for i := range min(len(a), len(b)) {
		switch {
		case a[i] == "#":
			return strings.Join(append(levels, b[i:]...), "/")
		case b[i] == "#":
			return strings.Join(append(levels, a[i:]...), "/")
		case a[i] == "+":
			levels = append(levels, b[i])
		default:
			levels = append(levels, a[i])
		}
	}
	return strings.Join(levels, "/")
}
