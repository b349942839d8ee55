package repotest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// gapNames returns the names of the known gaps, and checks that each gap has a name of its own. A
// gap is an item or a row in the section "Known gaps" of a page, or anywhere on the page with that
// title.
func gapNames(t *testing.T) map[string]bool {
	t.Helper()
	names := make(map[string]bool)
	heading := regexp.MustCompile(`(?m)^##? Known gaps$`)
	entry := regexp.MustCompile("(?m)^- (?:`([a-z0-9-]+)`: )?.*|\\| `([a-z0-9-]+)` \\|")
	for page, text := range manual(t) {
		start := heading.FindStringIndex(text)
		if start == nil {
			continue
		}
		section := text[start[1]:]
		if start[0] > 0 {
			section, _, _ = strings.Cut(section, "\n## ")
		}
		for _, m := range entry.FindAllStringSubmatch(section, -1) {
			name := m[1] + m[2]
			require.NotEmpty(t, name, "%s: this gap has no name: %s", page, m[0])
			require.False(t, names[name], "two gaps are called %s", name)
			names[name] = true
		}
	}
	return names
}

// A comment cites a gap as "(gap NAME)", and that name exists.
func TestCitedGapsAreInTheManual(t *testing.T) {
	names := gapNames(t)
	citation := regexp.MustCompile(`\(gap ([a-z0-9-]+)\)`)
	found := 0
	require.NoError(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		source, err := os.ReadFile(path)
		for _, m := range citation.FindAllStringSubmatch(string(source), -1) {
			require.True(t, names[m[1]], "%s: the manual has no gap %s", path, m[1])
			found++
		}
		return err
	}))
	require.Positive(t, found)
}
