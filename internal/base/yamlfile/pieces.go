package yamlfile

import (
	"iter"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/base/textfile"
)

// The tree of a file takes twenty times its bytes. So a long mapping is cut between its entries,
// and parsed piece by piece. A cut within quotes or brackets leaves a piece that is invalid, so
// pieces that are all valid mean the same as the whole.

// pieceSize is the number of bytes after which a piece ends with its entry.
const pieceSize = 32 << 10

// entryStart matches what follows the indentation in the first line of an ordinary entry.
var entryStart = regexp.MustCompile(`^[\pL\d_"']`)

// ParseInPieces is Parse for a file that has a long mapping at a key of its top. In root that
// mapping is empty. pieces has its entries, in several mappings, and nil for one that is invalid.
//
// root is nil if the file has no such mapping, or a mistake. After any nil, use Parse.
func ParseInPieces(data []byte, key string) (root *yaml.Node, pieces iter.Seq[*yaml.Node]) {
	line := regexp.QuoteMeta(key) + `:( +(#.*)?)?\r?\n`
	if !regexp.MustCompile(line).Match(data) { // this spares the copy that Decode makes
		return nil, nil
	}
	text := textfile.Decode(data)
	head := regexp.MustCompile(`(?m)^` + line).FindStringIndex(text)
	if head == nil || otherLineEnds.Replace(text) != text || entriesIn(text) > maxEntries {
		return nil, nil
	}
	parts, end := cutBlock(text[head[1]:])
	if len(parts) < 2 {
		return nil, nil
	}
	before, block, after := text[:head[1]], text[head[1]:][:end], text[head[1]+end:]
	keyLine := strings.Count(before, "\n")
	root, err := Parse("", []byte(before+strings.Repeat("\n", strings.Count(block, "\n"))+after))
	value := valueInLine(root, keyLine)
	if err != nil || value == nil || !IsNull(value) {
		return nil, nil
	}
	*value = yaml.Node{Kind: yaml.MappingNode}
	return root, func(yield func(*yaml.Node) bool) {
		line := keyLine
		for _, part := range parts {
			if !yield(parsePiece(part, line)) {
				return
			}
			line += strings.Count(part, "\n")
		}
	}
}

// cutBlock divides the indented lines at the start of a text, and returns where they end.
func cutBlock(text string) (parts []string, end int) {
	start, indentation := 0, 0
	for line := range strings.Lines(text) {
		content := strings.TrimLeft(line, " ")
		depth := len(line) - len(content)
		switch {
		case strings.TrimSpace(content) == "" || content[0] == '#':
		case depth == 0:
			return append(parts, text[start:end]), end
		case indentation == 0:
			indentation = depth
		case depth == indentation && end-start >= pieceSize && entryStart.MatchString(content):
			parts = append(parts, text[start:end])
			start = end
		}
		end += len(line)
	}
	return append(parts, text[start:end]), end
}

// valueInLine returns the value of the key that starts a line of a mapping without braces, or nil.
func valueInLine(n *yaml.Node, line int) *yaml.Node {
	if n == nil || n.Kind != yaml.MappingNode || n.Style != 0 {
		return nil
	}
	for i := 0; i < len(n.Content); i += 2 {
		if key := n.Content[i]; key.Line == line && key.Column == 1 {
			return n.Content[i+1]
		}
	}
	return nil
}

// parsePiece parses the lines that follow a line of the file.
func parsePiece(text string, line int) *yaml.Node {
	root, err := Parse("", []byte("key:\n"+text))
	n := valueInLine(root, 1)
	if err != nil || n == nil || n.Kind != yaml.MappingNode || n.Style != 0 ||
		len(root.Content) != 2 {
		return nil
	}
	addLines(n, line-1)
	return n
}

func addLines(n *yaml.Node, lines int) {
	n.Line += lines
	for _, child := range n.Content {
		addLines(child, lines)
	}
}
