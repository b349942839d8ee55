package kafka

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
)

// template is a text with placeholders for values of a message or a record.
type template []part

// part is a text or, if name is set, a placeholder.
type part struct{ text, name string }

// outNames and inNames report whether a placeholder exists in rules for messages to Kafka and from
// Kafka.
func outNames(name string) bool {
	n, err := strconv.Atoi(name)
	return name == "topic" || name == "client" || (err == nil && n > 0)
}

func inNames(name string) bool {
	header, is := strings.CutPrefix(name, "header:")
	return name == "topic" || name == "key" || (is && header != "")
}

func parseTemplate(text string, known func(name string) bool) (t template, err error) {
	for text != "" {
		before, rest, found := strings.Cut(text, "${")
		if before != "" {
			t = append(t, part{text: before})
		}
		if !found {
			return t, nil
		}
		name, after, closed := strings.Cut(rest, "}")
		if !closed {
			return nil, errors.New("a ${ has no }")
		}
		if !known(name) {
			return nil, fmt.Errorf("${%s} is not known here", name)
		}
		t = append(t, part{name: name})
		text = after
	}
	return t, nil
}

// fill replaces the placeholders by their values.
func (t template) fill(value func(name string) string) string {
	if len(t) == 1 && t[0].name == "" {
		return t[0].text
	}
	var b strings.Builder
	for _, p := range t {
		if p.name == "" {
			b.WriteString(p.text)
		} else {
			b.WriteString(value(p.name))
		}
	}
	return b.String()
}

// fixedPrefix returns the start of an In template up to the first value that a record's producer
// chooses. topic is the topic in Kafka, which is one of those in the configuration.
func (t template) fixedPrefix(topic string) string {
	n := slices.IndexFunc(t, func(p part) bool { return p.name != "" && p.name != "topic" })
	if n >= 0 {
		t = t[:n]
	}
	return t.fill(func(string) string { return topic })
}

// checkReserved returns an error if an In template leads only to topics that records must not
// reach.
func (t template) checkReserved() error {
	prefix := t.fixedPrefix("x")
	if !strings.HasPrefix(prefix, "$") {
		return nil
	}
	tenant, _ := shoal.SplitTenant(prefix)
	sample := t.fill(func(string) string { return "x" })
	if tenant == "" && strings.HasPrefix(prefix, "$shoal/") && prefix != sample {
		return errors.New("a key or a header must not choose the tenant; name one, as in $shoal/tenant/acme/${key}")
	}
	return delivery.CheckInboundTopic(sample, tenant)
}

// level returns the n-th level of a TopicName, starting with 1, or "" if there is none.
func level(name string, n int) string {
	for ; n > 1; n-- {
		_, rest, more := strings.Cut(name, "/")
		if !more {
			return ""
		}
		name = rest
	}
	first, _, _ := strings.Cut(name, "/")
	return first
}

// longestTopic is the maximum length of a topic in Kafka in bytes.
const longestTopic = 249

// kafkaTopic changes a text so that Kafka allows it as a topic. It returns false if that is not
// possible.
func kafkaTopic(text string) (string, bool) {
	clean := strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '.', r == '_',
			r == '-':
			return r
		case r == '/':
			return '.'
		}
		return '_'
	}, text)
	return clean, clean != "" && clean != "." && clean != ".." && len(clean) <= longestTopic
}
