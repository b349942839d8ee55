package userfile

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/base/yamlfile"
)

// maxProblems is the maximum number of errors that are reported for one file.
const maxProblems = 20

// Document reads a YAML file, and collects its errors with their positions.
type Document struct {
	Path     string
	Typos    []Warning // the filters that look mistyped
	problems []error
	more     int
}

// Wrong records an error in a field.
func (d *Document) Wrong(n *yaml.Node, field, format string, args ...any) {
	if len(d.problems) >= maxProblems {
		d.more++
		return
	}
	d.problems = append(d.problems, fmt.Errorf("%s:%d:%d: %s: %s", d.Path, n.Line, n.Column, field,
		fmt.Sprintf(format, args...)))
}

// CheckFilter adds the filter of a rule to Typos if it looks mistyped.
func (d *Document) CheckFilter(n *yaml.Node, filter string, denies bool) {
	d.Typos = withTypo(d.Typos, n.Line, filter, denies)
}

// withTypo adds a warning if a filter looks mistyped. Beyond maxProblems, one that denies takes the
// place of the last.
func withTypo(warnings []Warning, line int, filter string, denies bool) []Warning {
	switch err := textfile.TypoInFilter(filter, denies); {
	case err == nil:
	case len(warnings) < maxProblems:
		return append(warnings, Warning{line, err})
	case denies:
		warnings[len(warnings)-1] = Warning{line, err}
	}
	return warnings
}

// needValues records an error for each of the keys that a mapping has without a value. They
// restrict something only while they have one.
func (d *Document) needValues(n *yaml.Node, path string, keys ...string) {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		k, v := n.Content[i], n.Content[i+1]
		isEmptyList := v.Kind == yaml.SequenceNode && len(v.Content) == 0
		if slices.Contains(keys, k.Value) && (yamlfile.IsNull(v) || isEmptyList) {
			d.Wrong(k, path+"."+k.Value, "has no value; give it one, or remove the key")
		}
	}
}

// Err returns all recorded errors as one.
func (d *Document) Err() error {
	if d.more > 0 {
		return errors.Join(append(d.problems, fmt.Errorf("%s: and %d more", d.Path, d.more))...)
	}
	return errors.Join(d.problems...)
}

// Parse returns the mapping at the top of the file, or nil if the file is empty or invalid.
func (d *Document) Parse(data []byte) *yaml.Node {
	root, err := yamlfile.Parse(d.Path, data)
	if err != nil {
		d.problems = append(d.problems, err)
		return nil
	}
	return root
}

// Fields has a function for each key of a mapping that reads its value.
type Fields map[string]func(n *yaml.Node, path string)

// Mapping reads a mapping with known keys.
func (d *Document) Mapping(n *yaml.Node, path string, fields Fields) {
	d.Each(n, path, func(key string, k, v *yaml.Node, path string) {
		read, known := fields[key]
		if !known {
			names := slices.Sorted(maps.Keys(fields))
			d.Wrong(k, path, "unknown key; there are %s", strings.Join(names, ", "))
			return
		}
		if !yamlfile.IsNull(v) {
			read(v, path)
		}
	})
}

// Each reads a mapping with arbitrary keys.
func (d *Document) Each(n *yaml.Node, path string,
	fn func(key string, k, v *yaml.Node, path string),
) {
	if yamlfile.IsNull(n) {
		return
	}
	if n.Kind != yaml.MappingNode {
		d.Wrong(n, name(path), "must be a mapping (key: value), not %s", kind(n))
		return
	}
	seen := make(map[string]bool)
	for i := 0; i+1 < len(n.Content); i += 2 {
		k, v := n.Content[i], n.Content[i+1]
		inner := strings.TrimPrefix(path+"."+shown(k, v), ".")
		switch {
		case k.Kind != yaml.ScalarNode || k.Tag == "!!merge":
			d.Wrong(k, name(path), "a key must be a text")
		case seen[k.Value]:
			d.Wrong(k, inner, "is there twice")
		default:
			seen[k.Value] = true
			fn(k.Value, k, v, inner)
		}
	}
}

// shown returns a key for errors. A key without a value may be "password:secret" without a space.
func shown(k, v *yaml.Node) string {
	if yamlfile.IsNull(v) {
		return redact.Word(k.Value)
	}
	return k.Value
}

// oneOrMore reads a list, or a single value in place of a list with one entry.
func (d *Document) oneOrMore(n *yaml.Node, path string, fn func(n *yaml.Node, path string)) {
	if n.Kind == yaml.ScalarNode {
		fn(n, path)
		return
	}
	d.Sequence(n, path, fn)
}

// Sequence reads a list.
func (d *Document) Sequence(n *yaml.Node, path string, fn func(n *yaml.Node, path string)) {
	if n.Kind != yaml.SequenceNode {
		d.Wrong(n, name(path), "must be a list, not %s", kind(n))
		return
	}
	for i, item := range n.Content {
		fn(item, fmt.Sprintf("%s[%d]", path, i))
	}
}

// Text returns a function that stores the text of a scalar. Numbers and dates are not interpreted.
func (d *Document) Text(to *string) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		if n.Kind != yaml.ScalarNode {
			d.Wrong(n, path, "must be a text, not %s", kind(n))
			return
		}
		*to = n.Value
	}
}

func (d *Document) texts(to *[]string) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		d.Sequence(n, path, func(n *yaml.Node, path string) {
			var s string
			d.Text(&s)(n, path)
			*to = append(*to, s)
		})
	}
}

// Boolean returns a function that stores a switch.
func (d *Document) Boolean(to *bool) func(*yaml.Node, string) {
	return func(n *yaml.Node, path string) {
		var ok bool
		*to, ok = textfile.Switch(n.Value)
		if !ok || n.Kind != yaml.ScalarNode {
			d.Wrong(n, path, "must be true or false")
		}
	}
}

// Integer reads a whole number.
func (d *Document) Integer(n *yaml.Node, path string) (value int, ok bool) {
	value, err := strconv.Atoi(n.Value)
	switch {
	case n.Kind != yaml.ScalarNode:
		d.Wrong(n, path, "must be a number, not %s", kind(n))
	case err != nil:
		d.Wrong(n, path, "must be a number, not %q", redact.Word(n.Value))
	default:
		return value, true
	}
	return 0, false
}

func name(path string) string {
	if path == "" {
		return "the document"
	}
	return path
}

func kind(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	case yaml.AliasNode:
		return "an alias (*name); write it out"
	}
	return "a text" // which is not shown, because it may be a password
}
