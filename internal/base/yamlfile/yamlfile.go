// Package yamlfile parses YAML files that people write. It refuses what is valid YAML but means
// something else than it seems to, and its errors never quote a value.
package yamlfile

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/base/textfile"
)

// maxProblems is the maximum number of errors that are reported for one file.
const maxProblems = 20

// maxEntries limits the values of a file, each of which takes hundreds of bytes in its tree.
const maxEntries = 4_000_000

// entriesIn counts the characters that can start or separate the values of a file.
func entriesIn(text string) (n int) {
	for _, mark := range []string{"\n", ",", "[", "{", "- ", "? "} {
		n += strings.Count(text, mark)
	}
	return n
}

// Parse returns the top node of the only document in a file, or nil if the file has no content.
// Errors start with path and the line.
func Parse(path string, data []byte) (*yaml.Node, error) {
	text := textfile.Decode(data)
	lines := otherLineEnds.Replace(text)
	if entriesIn(lines) > maxEntries {
		return nil, fmt.Errorf("%s: it has more than %d entries; split it", path, maxEntries)
	}
	f := &file{path: path, lines: strings.Split(lines, "\n"), used: make(map[*yaml.Node]bool)}
	f.checkLines()
	if len(f.problems) > 0 {
		return nil, errors.Join(f.problems...)
	}
	var root *yaml.Node
	for d := yaml.NewDecoder(strings.NewReader(text)); ; {
		var doc yaml.Node
		err := d.Decode(&doc)
		switch {
		case errors.Is(err, io.EOF):
			if root != nil {
				f.findAliases(root)
				f.checkExpansion(root)
				f.check(root)
			}
			return root, errors.Join(f.problems...)
		case err != nil:
			return nil, f.syntaxError(err)
		case IsNull(doc.Content[0]):
		case root != nil:
			return nil, fmt.Errorf("%s:%d: a second document starts here; remove the line ---",
				path, doc.Line)
		default:
			root = doc.Content[0]
		}
	}
}

// otherLineEnds converts the characters at which the parser also starts a new line.
var otherLineEnds = strings.NewReplacer("\u0085", "\n", "\u2028", "\n", "\u2029", "\n")

// IsNull reports whether n has no value.
func IsNull(n *yaml.Node) bool { return n == nil || n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// file is a file while it is checked.
type file struct {
	path     string
	lines    []string
	used     map[*yaml.Node]bool // the nodes to which an alias refers
	problems []error
	cursor   cursor
}

// cursor is the position that behind was last asked for. Counting the columns from there keeps a
// file with one long line from taking quadratic time.
type cursor struct {
	line, column int
	text         string // of the line
	offset       int    // of the column in text
}

func (f *file) add(position, format string, args ...any) {
	if len(f.problems) < maxProblems {
		f.problems = append(f.problems,
			fmt.Errorf("%s:%s: %s", f.path, position, fmt.Sprintf(format, args...)))
	}
}

func (f *file) wrong(n *yaml.Node, format string, args ...any) {
	f.add(fmt.Sprintf("%d:%d", n.Line, n.Column), format, args...)
}

const (
	bareWildcard = "YAML reads # as the start of a comment; write the filter as '#'"
	invisible    = "there is the invisible character %U; delete it, or type a space instead"
)

// wildcardKey matches the filter # with an access number, which YAML reads as a comment.
var wildcardKey = regexp.MustCompile(`^\s+#\s*:\s*\d\s*(#.*)?$`)

// noBreakAfterKey matches a key with a no-break space behind its colon, which makes it a text.
var noBreakAfterKey = regexp.MustCompile(`^[\s-]*[\w-]+:\x{a0}`)

func (f *file) checkLines() {
	for i, line := range f.lines {
		at := strconv.Itoa(i + 1)
		first, _ := utf8.DecodeRuneInString(strings.TrimLeft(line, " \t"))
		switch err := textfile.CheckLine(line); {
		case err != nil:
			f.add(at, "%v", err)
			return
		case textfile.Invisible(first):
			f.add(at, invisible, first)
		case noBreakAfterKey.MatchString(line):
			f.add(at, invisible, '\u00a0')
		case wildcardKey.MatchString(line):
			f.add(at, bareWildcard)
		}
	}
}

var (
	errorLine     = regexp.MustCompile(`^yaml: line (\d+): (.*)`)
	unknownAnchor = regexp.MustCompile(`unknown anchor '(.*)' referenced`)
)

// syntaxError adds the line and a remedy to an error of the parser.
func (f *file) syntaxError(err error) error {
	line := 1
	text := strings.TrimPrefix(err.Error(), "yaml: ")
	if m := errorLine.FindStringSubmatch(err.Error()); m != nil {
		line, _ = strconv.Atoi(m[1]) // it has only digits
		text = m[2]
	}
	text += "; check the indentation, and put values with special characters in quotes"
	anchor := unknownAnchor.FindStringSubmatch(text)
	for i, l := range f.lines {
		indentation := l[:len(l)-len(strings.TrimLeft(l, " \t"))]
		switch {
		case len(anchor) == 2 && strings.Contains(l, "*"+anchor[1]): // the name may be a password
			return fmt.Errorf("%s:%d: a value that starts with * must be in quotes", f.path, i+1)
		case strings.Contains(indentation, "\t") && i+1 >= line &&
			(i+1 <= line+1 || strings.Contains(text, "tab character")):
			return fmt.Errorf("%s:%d: the line is indented with a tab; use spaces", f.path, i+1)
		}
	}
	return fmt.Errorf("%s:%d: %s", f.path, line, text)
}

func (f *file) findAliases(n *yaml.Node) {
	if n.Kind == yaml.AliasNode {
		f.used[n.Alias] = true
	}
	for _, child := range n.Content {
		f.findAliases(child)
	}
}

// check checks n and all nodes below it.
func (f *file) check(n *yaml.Node) {
	if f.hasTag(n) {
		f.wrong(n, "tags are not supported; a value that starts with ! must be in quotes")
	}
	if n.Kind == yaml.ScalarNode && n.Style == 0 {
		f.checkPlain(n)
	}
	for i, child := range n.Content {
		switch {
		case n.Kind == yaml.SequenceNode && IsNull(child) && child.Value == "null":
			f.wrong(child, "this entry of the list is empty; write 'null' if you mean the word")
		case n.Kind == yaml.SequenceNode && IsNull(child) && f.behind(child) != "#":
			f.wrong(child, "this entry of the list is empty; fill it in or remove it")
		case n.Kind == yaml.MappingNode && i%2 == 1 && secretKey.MatchString(n.Content[i-1].Value):
			f.checkSecret(child, n.Content[i+1:], n.Style&yaml.FlowStyle != 0)
		}
		f.check(child)
	}
}

var (
	standardTag = regexp.MustCompile(`^!!(str|int|float|bool|null|seq|map)$`)
	tagInSource = regexp.MustCompile(`^(&\S+\s+)?!`)
)

// hasTag reports whether YAML has taken the start of a value for a tag. The parser drops a single !
// without a trace, so only the source shows it.
func (f *file) hasTag(n *yaml.Node) bool {
	if n.Style&yaml.TaggedStyle != 0 {
		return !standardTag.MatchString(n.Tag)
	}
	if n.Kind != yaml.ScalarNode && n.Style&yaml.FlowStyle == 0 {
		return false // it has the position of its first entry
	}
	return tagInSource.MatchString(f.behind(n))
}

// checkPlain checks a scalar without quotes.
func (f *file) checkPlain(n *yaml.Node) {
	first, _ := utf8.DecodeRuneInString(n.Value)
	last, _ := utf8.DecodeLastRuneInString(n.Value)
	switch {
	case n.Value == "" && f.behind(n) == "#":
		f.wrong(n, bareWildcard)
	case strings.ContainsRune("“”„‘’", first):
		f.wrong(n, `the value starts with a typographic quotation mark; use " or '`)
	case textfile.Invisible(first):
		f.wrong(n, invisible, first)
	case textfile.Invisible(last):
		f.wrong(n, invisible, last)
	}
}

var (
	secretKey = regexp.MustCompile(`(password|secret|token|hash-key)$`)
	// oneWordComment matches what is more likely a secret that starts with # than a comment.
	oneWordComment = regexp.MustCompile(`^#\S+$`)
)

// checkSecret refuses a secret of which YAML reads a part as syntax. An empty password in a ledger
// would match all passwords. next has the keys and values that follow in the same mapping.
func (f *file) checkSecret(n *yaml.Node, next []*yaml.Node, flow bool) {
	if n.Kind != yaml.ScalarNode {
		return
	}
	cutAtComma := flow && n.Style == 0 && len(next) > 0 && next[1].Value == "" &&
		IsNull(next[1]) && !strings.HasPrefix(f.behind(next[0]), next[0].Value+":")
	if cutAtComma || n.Anchor != "" && !f.used[n] ||
		IsNull(n) && oneWordComment.MatchString(f.behind(n)) {
		f.wrong(n, "a secret with a comma, or with # or & at its start, must be in quotes")
	}
}

// behind returns the rest of the line from the position of n.
func (f *file) behind(n *yaml.Node) string {
	if n.Line < 1 || n.Line > len(f.lines) {
		return ""
	}
	c := &f.cursor
	if c.line != n.Line {
		text := strings.TrimRightFunc(f.lines[n.Line-1], unicode.IsSpace)
		*c = cursor{line: n.Line, column: 1, text: text}
	}
	for ; c.column < n.Column && c.offset < len(c.text); c.column++ {
		_, size := utf8.DecodeRuneInString(c.text[c.offset:])
		c.offset += size
	}
	for ; c.column > n.Column && c.offset > 0; c.column-- {
		_, size := utf8.DecodeLastRuneInString(c.text[:c.offset])
		c.offset -= size
	}
	return strings.TrimLeftFunc(c.text[c.offset:], unicode.IsSpace)
}
