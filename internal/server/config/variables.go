package config

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// A value that comes from a variable may be a secret under any key, so it is shown as its name.

// fromVariables remembers what has come from variables.
type fromVariables struct {
	written map[string][]string // the texts of a key as they are in the file, by its path
	names   map[string]string   // by their values; only of those that Mask replaces
}

// shortestMasked is the length from which Mask replaces a value. Shorter ones are in most texts.
const shortestMasked = 4

// remember records the value of a variable in a key of a source, a bridge or a rule, whose errors
// may quote it. The values of other keys, such as the name of the node, are needed in the log.
func (v *fromVariables) remember(f field, main bool, name, value string) {
	section, _, _ := strings.Cut(strings.ReplaceAll(f.path, "[", "."), ".")
	if main && f.is != "secret" && f.is != "url" &&
		!slices.Contains([]string{"sources", "bridges", "rules", "opentelemetry"}, section) {
		return
	}
	value = strings.TrimSpace(value)
	if len(value) < shortestMasked || value == clusterapi.NoSecret {
		return
	}
	if v.names == nil {
		v.names = make(map[string]string)
	}
	quoted := strconv.Quote(value)
	v.names[value], v.names[quoted[1:len(quoted)-1]] = name, name
}

// rememberWritten records the texts of n, a scalar or a list of scalars, if one has a variable.
func (v *fromVariables) rememberWritten(n *yaml.Node, f field) {
	texts := []string{n.Value}
	if n.Kind == yaml.SequenceNode {
		texts = nil
		for _, item := range n.Content {
			texts = append(texts, resolve(item).Value)
		}
	}
	if slices.ContainsFunc(texts, func(text string) bool {
		return variables.MatchString(strings.ReplaceAll(text, "$${", ""))
	}) {
		if v.written == nil {
			v.written = make(map[string][]string)
		}
		v.written[f.path] = texts
	}
}

// Written returns the value of a key, or the entries of its list, as the file has them. It returns
// nil unless they contain a variable.
func (l *Loaded) Written(path string) []string {
	if precedence(l.origins[path]) != fromFile {
		return nil
	}
	return slices.Clone(l.variables.written[path])
}

// Variables returns the names of the variables in the files that have been read so far, by their
// values.
func (l *Loaded) Variables() map[string]string { return l.variables.names }

// Mask returns a function that replaces the values of variables in a text by ${NAME}.
func Mask(names map[string]string) func(text string) string {
	longestFirst := func(a, b string) int { return cmp.Or(len(b)-len(a), strings.Compare(a, b)) }
	var pairs []string
	for _, value := range slices.SortedFunc(maps.Keys(names), longestFirst) {
		name := "${" + names[value] + "}"
		pairs = append(pairs, name, name, value, name) // a text may be masked twice
	}
	return strings.NewReplacer(pairs...).Replace
}

// Masked returns err with the text that Mask gives it, or nil if err is nil.
func (l *Loaded) Masked(err error) error {
	if err == nil {
		return nil
	}
	return &maskedError{Mask(l.Variables())(err.Error()), err}
}

type maskedError struct {
	text string
	err  error
}

func (e *maskedError) Error() string { return e.text }
func (e *maskedError) Unwrap() error { return e.err }
