package config

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/base/yamlfile"
)

// The values of the tag "empty", which says what happens if a key is there and has no value.
const (
	// emptyAllowed is for a key that is harmless without a value, or has a meaning then. An empty
	// variable gives a warning.
	emptyAllowed = "allowed"
	// emptyLiteral is like emptyAllowed, but refuses an empty variable. It is for credentials, and
	// for filters and prefixes, which match other topics if a part is missing.
	emptyLiteral = "literal"
	// emptyRefused is for a key that protects or restricts something only while it has a value.
	emptyRefused = "refused"
)

// bareInComqtt has the keys with emptyRefused that comqtt's files leave without a value if they do
// not use them. In a file they count as emptyLiteral.
var bareInComqtt = []string{
	"mqtt.tls.ca-cert", "mqtt.tls.server-cert", "mqtt.tls.server-key", "auth.blacklist-path",
	"dashboard.secret-file", "dashboard.users-file",
}

// isBlank reports whether a text has no value. In a list, commas only separate values.
func (f field) isBlank(text string) bool {
	if f.kind.Kind() == reflect.Slice {
		text = strings.ReplaceAll(text, ",", "")
	}
	return strings.TrimSpace(text) == ""
}

// lacksValue reports whether n is empty, or is a list with an empty entry.
func (f field) lacksValue(n *yaml.Node) bool {
	n = resolve(n)
	switch {
	case yamlfile.IsNull(n):
		return true
	case n.Kind == yaml.ScalarNode:
		return f.isBlank(n.Value)
	case n.Kind == yaml.SequenceNode:
		for _, item := range n.Content {
			item = resolve(item)
			if item.Kind == yaml.ScalarNode && f.isBlank(item.Value) {
				return true
			}
		}
	}
	return len(n.Content) == 0
}

// refuseEmpty reports a key that needs a value and has none in the file, and returns true then.
func (d *decoder) refuseEmpty(n *yaml.Node, f field) bool {
	if f.empty != emptyRefused || slices.Contains(bareInComqtt, f.path) || !f.lacksValue(n) {
		return false
	}
	switch {
	case f.key == "payload":
		d.problem(n, `%s: it is not an expression; write '""' for an empty payload, or remove the `+
			"key to keep that of the message", f.path)
	case n.Kind == yaml.SequenceNode && len(n.Content) == 0:
		d.problem(n, "%s: the list is empty, and would restrict nothing; fill it, or remove the key",
			f.path)
	default:
		d.problem(n, "%s: it has no value, and would restrict nothing; give it one, or remove the key",
			f.path)
	}
	return true
}

// emptyVariable reports that the variable name in n is empty. rest is the text that follows it. It
// returns false if that is a mistake, and true if it is only a warning.
func (d *decoder) emptyVariable(n *yaml.Node, f field, name, rest string) bool {
	harmless := f.empty == emptyAllowed
	switch {
	case f.is == "address" && strings.HasPrefix(rest, ":"): // no host means all interfaces
		harmless = false
	case f.is == "path" && !f.isBlank(variables.ReplaceAllString(n.Value, "")):
		harmless = true // the rest must name a file
	}
	if !harmless {
		d.problem(n, "%s: the environment variable %s is empty; set it, or remove the key",
			f.path, name)
		return false
	}
	d.warnings = append(d.warnings, fmt.Sprintf("%s in %s:%d: the environment variable %s is empty",
		f.path, d.file, n.Line, name))
	return true
}

// emptyOverride checks an empty text that the variable or the flag origin has for a key.
func (l *Loaded) emptyOverride(key leaf, origin string) error {
	isVariable := precedence(origin) == fromEnvironment
	if key.path == "mqtt.info.token" { // the Compose file always passes it, also if there is none
		key.empty = emptyLiteral
	}
	switch {
	case key.empty == emptyRefused:
		return fmt.Errorf("it is empty, and %s would restrict nothing; give it a value, or remove it",
			key.path)
	case !isVariable:
	case key.empty == emptyLiteral && l.Given(key.path) && !key.value.IsZero():
		return fmt.Errorf("it is empty, and would remove the value of %s; set it, or unset it",
			l.GivenBy(key.path))
	default:
		l.Notes = append(l.Notes, "environment variable "+origin+" is empty")
	}
	return nil
}
