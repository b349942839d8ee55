package repotest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each known gap has a name of its own. A comment cites it as "(gap NAME)", and that name exists.
func TestCitedGapsAreInTheManual(t *testing.T) {
	names := make(map[string]bool)
	item := regexp.MustCompile("(?m)^- (?:`([a-z0-9-]+)`: )?.*")
	for _, m := range item.FindAllStringSubmatch(manual(t)["docs/gaps.md"], -1) {
		require.NotEmpty(t, m[1], "this gap has no name: %s", m[0])
		require.False(t, names[m[1]], "two gaps are called %s", m[1])
		names[m[1]] = true
	}
	citation := regexp.MustCompile(`\(gap ([a-z0-9-]+)\)`)
	found := 0
	require.NoError(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		source, err := os.ReadFile(path)
		for _, m := range citation.FindAllStringSubmatch(string(source), -1) {
			require.True(t, names[m[1]], "%s: docs/gaps.md has no gap %s", path, m[1])
			found++
		}
		return err
	}))
	require.Positive(t, found)
}
