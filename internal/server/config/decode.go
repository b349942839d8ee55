package config

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/base/yamlfile"
)

// Problem is a mistake in a file.
type Problem struct {
	File         string
	Line, Column int
	Text         string
}

// Error implements error.
func (p *Problem) Error() string {
	if p.Line == 0 {
		return p.File + ": " + p.Text
	}
	return fmt.Sprintf("%s:%d:%d: %s", p.File, p.Line, p.Column, p.Text)
}

// decoder decodes one file.
type decoder struct {
	file      string
	env       func(name string) (string, bool) // nil if ${NAME} is plain text
	variables fromVariables
	dead      map[string]string // keys without effect, with the reason
	problems  []error
	warnings  []string
	notes     []DeadKey         // the dead keys that the file contains
	origins   map[string]string // the position of each value, by the path of its key
	lines     map[string]int    // the line of each key, by its current name
	main      bool              // this is the main file
}

// decodeFile reads the YAML file at path into the struct that into points to.
func (d *decoder) decodeFile(path string, into any) error {
	data, err := textfile.ReadBytes(path)
	if err != nil {
		return err
	}
	return d.decode(path, data, into)
}

// decode is decodeFile for the contents of the file.
func (d *decoder) decode(path string, data []byte, into any) error {
	root, err := yamlfile.Parse(path, data)
	if err != nil {
		return err
	}
	d.file = path
	d.lines = make(map[string]int)
	d.section(root, reflect.ValueOf(into).Elem(), "")
	return joinMistakes(d.problems)
}

// maxMistakes is how many mistakes of one file are reported.
const maxMistakes = 100

func joinMistakes(all []error) error {
	if more := len(all) - maxMistakes; more > 0 {
		all = append(all[:maxMistakes:maxMistakes], fmt.Errorf("and %d more mistakes", more))
	}
	return errors.Join(all...)
}

func (d *decoder) problem(n *yaml.Node, format string, args ...any) {
	d.problems = append(d.problems, &Problem{
		d.file, n.Line, n.Column,
		fmt.Sprintf(format, args...),
	})
}

// resolve returns the node to which an alias refers, or n if it is no alias.
func resolve(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// section decodes a mapping into the struct v. path is the path of its key, "" for the whole file.
func (d *decoder) section(n *yaml.Node, v reflect.Value, path string) {
	if yamlfile.IsNull(n) {
		return
	}
	if n.Kind != yaml.MappingNode {
		d.problem(n, "%s is not a list of keys with values", named(path))
		return
	}
	fields := fieldsOf(v.Type(), path)
	for i := 0; i+1 < len(n.Content); i += 2 {
		d.entry(n.Content[i], resolve(n.Content[i+1]), v, fields, path)
	}
}

// first reports whether key is the first one in the file that sets path, under any of its names.
func (d *decoder) first(key *yaml.Node, path string) bool {
	if line := d.lines[path]; line > 0 {
		d.problem(key, "the key %q is already in line %d", path, line)
		return false
	}
	d.lines[path] = key.Line
	return true
}

func named(path string) string {
	if path == "" {
		return "the file"
	}
	return path
}

func (d *decoder) entry(key, value *yaml.Node, v reflect.Value, fields []field, path string) {
	whole := join(path, key.Value)
	if reason, ok := d.dead[whole]; ok {
		d.notes = append(d.notes, DeadKey{whole, fmt.Sprintf("%s:%d", d.file, key.Line), reason})
		return
	}
	if remedy, ok := removedKeys[whole]; ok && d.main {
		d.problem(key, "the key %q was removed; %s", whole, remedy)
		return
	}
	if to, ok := movedKeys[whole]; ok && path == "" && v.Type() == reflect.TypeFor[Config]() {
		if d.first(key, to) {
			d.moved(value, v, to)
		}
		return
	}
	at := slices.IndexFunc(fields, func(f field) bool { return slices.Contains(f.keys, key.Value) })
	if at < 0 {
		if d.deadSection(whole) && value.Kind == yaml.MappingNode {
			d.section(value, reflect.ValueOf(&struct{}{}).Elem(), whole)
			return
		}
		d.problem(key, "there is no key %q%s", join(path, redact.Word(key.Value)),
			d.suggestion(key.Value, fields, path))
		return
	}
	if d.first(key, fields[at].path) {
		d.field(value, v.FieldByIndex(fields[at].index), fields[at])
	}
}

func (d *decoder) field(n *yaml.Node, v reflect.Value, f field) {
	switch {
	case d.refuseEmpty(n, f):
	case yamlfile.IsNull(n) && f.is == "address":
		v.SetString("")
		d.note(n, f)
	case yamlfile.IsNull(n) && f.key == "rules" && f.list:
		d.note(n, f) // an empty list of rules may be a mistake
	case yamlfile.IsNull(n):
	case f.section:
		d.section(n, v, f.path)
	case f.named:
		d.named(n, v, f)
	case f.list:
		d.sections(n, v, f)
	default:
		d.value(n, v, f)
	}
}

// moved decodes the value of an older key into the field of the key to.
func (d *decoder) moved(n *yaml.Node, v reflect.Value, to string) {
	for _, l := range leavesOf(v) {
		if l.path == to {
			d.field(n, l.value, l.field)
		}
	}
}

// deadSection reports whether there are dead keys below path.
func (d *decoder) deadSection(path string) bool {
	for dead := range d.dead {
		if strings.HasPrefix(dead, path+".") {
			return true
		}
	}
	return false
}

func (d *decoder) sections(n *yaml.Node, v reflect.Value, f field) {
	if n.Kind != yaml.SequenceNode {
		d.problem(n, "%s is not a list", f.path)
		return
	}
	for i, item := range n.Content {
		element := reflect.New(v.Type().Elem()).Elem()
		setDefaults(element)
		path := fmt.Sprintf("%s[%d]", f.path, i)
		d.section(resolve(item), element, path)
		d.note(item, field{path: path})
		v.Set(reflect.Append(v, element))
	}
	d.note(n, f)
}

// value decodes a scalar, or a list of scalars.
func (d *decoder) value(n *yaml.Node, v reflect.Value, f field) {
	if f.key == "headers" {
		n = headerLines(n)
	}
	switch {
	case n.Kind == yaml.SequenceNode && v.Kind() == reflect.Slice:
		list := reflect.MakeSlice(v.Type(), 0, len(n.Content))
		for _, item := range n.Content {
			text, ok := d.expand(resolve(item), f)
			if !ok {
				return
			}
			if f.is == "word" {
				text = strings.ToLower(text)
			}
			list = reflect.Append(list, reflect.ValueOf(text))
		}
		v.Set(list)
	case n.Kind == yaml.ScalarNode:
		text, ok := d.expand(n, f)
		if !ok {
			return
		}
		if err := f.set(v, text); err != nil {
			d.problem(n, "%s: %v", f.path, err)
			return
		}
	case f.is == "expression":
		d.problem(n, "%s needs quotes, because YAML takes braces and brackets for its own", f.path)
		return
	case f.path == "storage":
		d.problem(n, "storage is only a name, as in storage: disk; see also storage-path and storage-url")
		return
	default:
		d.problem(n, "%s is not a single value", f.path)
		return
	}
	d.variables.rememberWritten(n, f)
	d.note(n, f)
}

// headerLines turns the mappings that YAML sees in an unquoted "Name: value" back into such lines.
func headerLines(n *yaml.Node) *yaml.Node {
	items := n.Content
	switch n.Kind {
	case yaml.SequenceNode:
	case yaml.MappingNode:
		items = []*yaml.Node{n}
	default:
		return n
	}
	list := &yaml.Node{Kind: yaml.SequenceNode, Line: n.Line, Column: n.Column}
	for _, item := range items {
		item = resolve(item)
		if item.Kind != yaml.MappingNode {
			list.Content = append(list.Content, item)
			continue
		}
		for i := 0; i+1 < len(item.Content); i += 2 {
			line := *resolve(item.Content[i+1])
			line.Value = item.Content[i].Value + ": " + line.Value
			list.Content = append(list.Content, &line)
		}
	}
	return list
}

func (d *decoder) note(n *yaml.Node, f field) {
	d.origins[f.path] = fmt.Sprintf("%s:%d", d.file, n.Line)
}

// templateName matches the names that the templates of Kafka, LDAP and SQL know.
var templateName = regexp.MustCompile(`^(topic|client|key|name|dn|\d+|header:.+)$`)

// variables matches the variables in a value.
var variables = regexp.MustCompile(`\$\{[^}]*\}`)

// variableName matches what is clearly the name of a variable, and not a part of a secret.
var variableName = regexp.MustCompile(`^[A-Z_][A-Z0-9_]*$`)

// expand returns the text of a scalar, in which ${NAME} is replaced by the environment variable
// NAME, and $${ by ${. It returns false if there was a problem.
func (d *decoder) expand(n *yaml.Node, f field) (string, bool) {
	if n.Kind != yaml.ScalarNode {
		d.problem(n, "%s contains something that is not a single value", f.path)
		return "", false
	}
	if d.env == nil {
		return n.Value, true
	}
	if name, ok := strings.CutPrefix(n.Value, "$"); ok && variableName.MatchString(name) {
		if _, set := d.env(name); set && f.is == "secret" {
			d.problem(n, "%s: to use the environment variable, write ${%s}", f.path, name)
			return "", false
		}
	}
	var b strings.Builder
	rest := n.Value
	for {
		before, after, found := strings.Cut(rest, "${")
		if !found {
			b.WriteString(rest)
			return b.String(), true
		}
		if escaped, ok := strings.CutSuffix(before, "$"); ok {
			b.WriteString(escaped + "${")
			rest = after
			continue
		}
		name, behind, closed := strings.Cut(after, "}")
		value, set := d.env(name)
		if !set && f.is == "template" && templateName.MatchString(name) {
			value = "${" + name + "}"
			set = true
		}
		if !closed || !set {
			if !closed || !variableName.MatchString(name) && (f.is == "secret" || f.is == "url") {
				name = "…"
			}
			d.problem(n, "%s: the environment variable in %q is not set; to write ${ itself, use $${",
				f.path, "${"+name+"}")
			return "", false
		}
		if f.isBlank(value) && !d.emptyVariable(n, f, name, behind) {
			return "", false
		}
		if value != "${"+name+"}" {
			d.variables.remember(f, d.main, name, value)
		}
		b.WriteString(before + value)
		rest = behind
	}
}

// emptyLeaves has the keys of the main file. Nothing changes their values.
var emptyLeaves = sync.OnceValue(func() []leaf {
	return leavesOf(reflect.ValueOf(&Config{}).Elem())
})

// suggestion returns the end of an error message with the key that was probably meant, or "".
func (d *decoder) suggestion(key string, fields []field, path string) string {
	names := make([]string, 0, len(fields))
	for _, f := range fields {
		names = append(names, f.keys...)
	}
	if key == "<<" {
		return "; merge keys are not supported, write the keys out"
	}
	if name, _, ok := strings.Cut(key, ":"); ok && slices.Contains(names, name) {
		return "; put a space behind the colon"
	}
	if best := nearest(strings.ToLower(key), names); best != "" {
		return fmt.Sprintf("; did you mean %q?", join(path, best))
	}
	if strings.HasPrefix(path, "sources.") || strings.HasPrefix(path, "bridges.") {
		return "; the keys here are " + strings.Join(names, ", ")
	}
	if !d.main {
		return ""
	}
	return elsewhere(key, path)
}

// elsewhere is the suggestion for a key of the main file that resembles none in its section.
func elsewhere(key, section string) string {
	var paths, sameKey []string
	for _, l := range emptyLeaves() {
		paths = append(paths, l.path)
		if l.key == key {
			sameKey = append(sameKey, strconv.Quote(l.path))
		}
	}
	// The key may be spelled with the name of its section, as dashboard-enable is.
	if best := nearest(section+"-"+key, paths); section != "" && strings.HasPrefix(best, section+"-") {
		return fmt.Sprintf("; did you mean %q?", best)
	}
	// A switch of another section would turn on something else.
	if len(sameKey) == 0 || strings.HasPrefix(key, "enable") {
		return "; docs/configuration.md lists the keys"
	}
	return fmt.Sprintf("; did you mean %s, in another place?", strings.Join(sameKey, " or "))
}
