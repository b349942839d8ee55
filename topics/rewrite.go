package topics

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Rewrite translates between the topics that a client uses and those that the broker uses for them.
// It never changes, so it may be shared.
type Rewrite struct {
	client, broker template
}

// template is a TopicFilter whose wildcards may have names.
type template struct {
	text   string
	filter string // text without the names
	levels []string
	// slots has, for each wildcard, its position among those of the client's template.
	slots []int
}

// NewRewrite returns the Rewrite between two TopicFilters with the same wildcards, such as
// "old/+/temp" and "sensors/+/temperature". Wildcards correspond in their order, or by names that
// follow them: "+site/+id/#rest" and "devices/+id/+site/#rest".
//
// broker may leave out wildcards that have a name, as with "a/+site/#" and "a/#". Such a Rewrite
// cannot translate back, so it applies only to what the client publishes, and not to its
// subscriptions and Response Topics.
func NewRewrite(client, broker string) (*Rewrite, error) {
	r := new(Rewrite)
	ours, err1 := r.client.parse(client)
	theirs, err2 := r.broker.parse(broker)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	for i := range ours {
		r.client.slots = append(r.client.slots, i)
	}
	for _, wildcard := range theirs {
		r.broker.slots = append(r.broker.slots, slices.Index(ours, wildcard))
	}
	dropsUnnamed := slices.ContainsFunc(ours, func(wildcard string) bool {
		return isUnnamed(wildcard) && !slices.Contains(theirs, wildcard)
	})
	if dropsUnnamed || slices.Contains(r.broker.slots, -1) {
		return nil, fmt.Errorf("topics: %q and %q need the same wildcards; to drop a level of the "+
			"first when a client publishes, give it a name, such as +site", client, broker)
	}
	return r, nil
}

// isUnnamed reports whether a wildcard that parse has returned has no name.
func isUnnamed(wildcard string) bool { return wildcard == "#" || strings.HasPrefix(wildcard, "+/") }

// parse returns the wildcards of a template. Those without a name are numbered.
func (t *template) parse(text string) (wildcards []string, err error) {
	t.text = text
	t.levels = strings.Split(text, "/")
	filter := slices.Clone(t.levels)
	unnamed := 0
	for i, level := range t.levels {
		if !isWildcardLevel(level) {
			continue
		}
		filter[i] = level[:1]
		if level == "+" {
			unnamed++
			level = fmt.Sprint("+/", unnamed)
		}
		if slices.Contains(wildcards, level) {
			return nil, fmt.Errorf("topics: %q has %q twice; give each wildcard its own name", text, level)
		}
		wildcards = append(wildcards, level)
	}
	t.filter = strings.Join(filter, "/")
	if err := ValidateFilter(t.filter); err != nil {
		return nil, fmt.Errorf("%w, in %q", err, text)
	}
	if strings.HasPrefix(text, sharePrefix) {
		return nil, fmt.Errorf("topics: leave out $share and the group in %q; what follows them in a "+
			"subscription is rewritten", text)
	}
	return wildcards, nil
}

func isWildcardLevel(level string) bool { return level != "" && (level[0] == '+' || level[0] == '#') }

// Client returns the first argument of [NewRewrite].
func (r *Rewrite) Client() string { return r.client.text }

// Filters returns the arguments of [NewRewrite] as TopicFilters, without the names of wildcards.
func (r *Rewrite) Filters() (client, broker string) { return r.client.filter, r.broker.filter }

// ToBroker translates a TopicName or TopicFilter of the client. It returns false if that does not
// match. A filter matches if everything that it covers does: "old/a/temp" and "old/+/temp" match
// "old/+/temp", and "old/#" does not. No wildcard stands for a first level that starts with "$".
func (r *Rewrite) ToBroker(topic string) (string, bool) {
	return translate(topic, &r.client, &r.broker)
}

// ToClient is the reverse of [Rewrite.ToBroker]. It always returns false for a Rewrite that drops a
// level.
func (r *Rewrite) ToClient(topic string) (string, bool) {
	if len(r.broker.slots) < len(r.client.slots) {
		return "", false
	}
	return translate(topic, &r.broker, &r.client)
}

func translate(topic string, from, to *template) (string, bool) {
	var room [8]string
	values, ok := from.match(topic, room[:0])
	if !ok || !from.allowsBeginning(topic) {
		return "", false
	}
	var out strings.Builder
	out.Grow(len(topic) + len(to.text))
	slots := to.slots
	for _, level := range to.levels {
		if !isWildcardLevel(level) {
			out.WriteByte('/')
			out.WriteString(level)
			continue
		}
		out.WriteString(values[slices.Index(from.slots, slots[0])])
		slots = slots[1:]
	}
	result := strings.TrimPrefix(out.String(), "/")
	if ValidateFilter(result) != nil || !to.allowsBeginning(result) {
		return "", false
	}
	return result, true
}

// allowsBeginning keeps wildcards away from the topics of the server [MQTT-4.7.2-1].
func (t *template) allowsBeginning(topic string) bool {
	return !strings.HasPrefix(topic, "$") || !isWildcardLevel(t.levels[0])
}

// match appends what the wildcards stand for, each with a slash before it. "#" may stand for no
// level, and is "" then.
func (t *template) match(topic string, values []string) (_ []string, ok bool) {
	more := true
	for _, level := range t.levels {
		if strings.HasPrefix(level, "#") {
			if !more {
				return append(values, ""), true
			}
			return append(values, "/"+topic), true
		}
		if !more {
			return nil, false
		}
		var first string
		first, topic, more = strings.Cut(topic, "/")
		if strings.HasPrefix(level, "+") && first != "#" {
			values = append(values, "/"+first)
		} else if first != level {
			return nil, false
		}
	}
	return values, !more
}
