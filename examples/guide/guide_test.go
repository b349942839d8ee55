package guide

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// pages are the guides whose code is in examples.
var pages = []string{
	"access.md", "bridges.md", "edge.md", "embedding.md", "extending.md", "migrating.md",
	"origin.md", "redis.md",
}

// The Go code of the guides is in this package or in another example, word for word except for its
// indentation.
func TestCodeOfTheGuidesIsHere(t *testing.T) {
	files, err := filepath.Glob("../*/*.go")
	require.NoError(t, err)
	var sources strings.Builder
	for _, f := range files {
		text, err := os.ReadFile(f) //nolint:gosec // of this repository
		require.NoError(t, err)
		sources.WriteString(unindented(string(text)))
	}
	block := regexp.MustCompile("(?s)```go\n(.*?)```")
	for _, page := range pages {
		text, err := os.ReadFile("../../docs/" + page) //nolint:gosec // the same
		require.NoError(t, err)
		blocks := block.FindAllStringSubmatch(string(text), -1)
		require.NotEmpty(t, blocks, page)
		for _, b := range blocks {
			if !strings.Contains(sources.String(), unindented(b[1])) {
				t.Errorf("%s has code that is nowhere compiled:\n%s", page, b[1])
			}
		}
	}
}

func unindented(code string) string {
	lines := strings.Split(code, "\n")
	for i := range lines {
		lines[i] = strings.TrimLeft(lines[i], "\t")
	}
	return strings.Join(lines, "\n")
}
