package config

import (
	"cmp"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/redact"
)

// has reports whether a key applies to this kind of broker, a single one or a node.
func (l *Loaded) has(key leaf) bool { return key.only == "" || l.IsNode == (key.only == "cluster") }

// Print writes all settings with their origins. Secrets are masked. effective has the values in
// force of settings for which they differ from the configured ones, by key.
func (l *Loaded) Print(w io.Writer, effective map[string]string) error {
	for _, leaf := range allLeaves(&l.Config) {
		if !l.has(leaf) {
			continue
		}
		value := text(leaf.value)
		if v, ok := effective[leaf.path]; ok {
			value = v
		}
		if written := l.Written(leaf.path); written != nil {
			value = strings.Join(written, ",")
		}
		switch {
		case leaf.is == "secret" && value != "":
			value = "(secret)"
		case leaf.is == "url" && leaf.value.Kind() == reflect.String: // lists have no secret
			value = redact.URL(value)
		}
		origin := cmp.Or(l.origins[leaf.path], "default")
		if _, err := fmt.Fprintf(w, "%-58s %-28q # %s\n", leaf.path, value, origin); err != nil {
			return err
		}
	}
	return nil
}

// Changed returns the keys whose values differ between a and b, except in sources and bridges.
func Changed(a, b *Loaded) (paths []string) {
	unnamed := func(c Config) []leaf {
		c.Sources, c.Bridges, c.Streams = nil, nil, nil
		return leaves(&c)
	}
	x, y := unnamed(a.Config), unnamed(b.Config)
	for i := range x {
		if text(x[i].value) != text(y[i].value) {
			paths = append(paths, x[i].path)
		}
	}
	if !reflect.DeepEqual(a.Listeners, b.Listeners) {
		paths = append(paths, "listeners")
	}
	if !reflect.DeepEqual(a.Streams, b.Streams) {
		paths = append(paths, "streams")
	}
	return paths
}

// Setting is a key with its value. Origin is empty for a default.
type Setting struct{ Key, Value, Origin string }

// Settings is Print for the dashboard. Its readers cannot read the configuration, so it hides more
// of a URL, and does so under any key.
func (l *Loaded) Settings(effective map[string]string) (list []Setting) {
	for _, leaf := range allLeaves(&l.Config) {
		if !l.has(leaf) {
			continue
		}
		values := []string{text(leaf.value)}
		if v, ok := effective[leaf.path]; ok {
			values[0] = v
		} else if all, ok := reflect.TypeAssert[[]string](leaf.value); ok {
			values = slices.Clone(all)
		}
		origin := l.origins[leaf.path]
		if written := l.Written(leaf.path); written != nil {
			values = written
		} else if precedence(origin) == fromEnvironment && text(leaf.value) != "" {
			values = []string{"${" + origin + "}"}
		}
		for i, v := range values {
			values[i] = leaf.masked(v)
		}
		list = append(list, Setting{leaf.path, strings.Join(values, ","), origin})
	}
	return list
}

// masked returns a value of the key, or an item of its list, without secrets.
func (f *field) masked(value string) string {
	switch {
	case value == "":
	case f.is == "secret":
		return "(secret)"
	case f.is == "url":
		return redact.Address(value)
	case strings.HasPrefix(f.path, "listeners["): // their paths and queries are no secrets
	default:
		return redact.Text(value)
	}
	return value
}
