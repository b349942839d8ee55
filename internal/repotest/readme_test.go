package repotest

import (
	"crypto/tls"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// The programs of the README are those of examples, word for word, so they compile and are tested.
func TestReadmePrograms(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	for _, name := range []string{"embed", "node"} {
		source, err := os.ReadFile(filepath.Join("examples", name, "main.go"))
		require.NoError(t, err)
		_, code, found := strings.Cut(string(source), "\npackage main\n")
		require.True(t, found)
		require.Contains(t, string(readme), "```go\npackage main\n"+code+"```", name)
	}
}

// Every file and directory that the README and the pages in docs link to exists.
func TestDocsLinkToFiles(t *testing.T) {
	pages, err := filepath.Glob("docs/*.md")
	require.NoError(t, err)
	link := regexp.MustCompile(`\]\(([^)#]+)\)`)
	for _, page := range append(pages, "README.md") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, m := range link.FindAllStringSubmatch(string(text), -1) {
			if !strings.Contains(m[1], "://") {
				_, err := os.Stat(filepath.Join(filepath.Dir(page), m[1]))
				require.NoError(t, err, page)
			}
		}
	}
}

// Every listener that the documentation prints is one that New takes.
func TestDocumentedListenersAreValid(t *testing.T) {
	pages, err := filepath.Glob("docs/*.md")
	require.NoError(t, err)
	packages, err := filepath.Glob("*/doc.go")
	require.NoError(t, err)
	printed := regexp.MustCompile(`WithListen\("([^"]*)"\)`)
	found := 0
	for _, page := range append(append(pages, packages...), "README.md", "doc.go") {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, m := range printed.FindAllStringSubmatch(string(text), -1) {
			_, err := shoal.New(shoal.WithAnonymous(), shoal.WithTLSConfig(new(tls.Config)),
				shoal.WithListen(m[1]))
			require.NoError(t, err, page)
			found++
		}
	}
	require.Greater(t, found, 3)
}

// testReference is how the guarantees' page names a test: `folder.TestName`.
var testReference = regexp.MustCompile("`([a-z/]+)\\.(Test\\w+)`")

// Every test that the pages on the guarantees and on comqtt name exists.
func TestDocsNameTests(t *testing.T) {
	for _, name := range []string{"docs/guarantees.md", "docs/from-comqtt.md"} {
		page, err := os.ReadFile(name)
		require.NoError(t, err)
		references := testReference.FindAllStringSubmatch(string(page), -1)
		require.Greater(t, len(references), 50)
		for _, ref := range references {
			files, err := filepath.Glob(filepath.Join(filepath.FromSlash(ref[1]), "*_test.go"))
			require.NoError(t, err)
			found := false
			for _, file := range files {
				source, err := os.ReadFile(file)
				require.NoError(t, err)
				found = found || strings.Contains(string(source), "\nfunc "+ref[2]+"(")
			}
			require.True(t, found, "%s: %s has no %s", name, ref[1], ref[2])
		}
	}
}

// Every test that the page on violations names exists.
func TestViolationsNameTests(t *testing.T) {
	page, err := os.ReadFile("docs/violations.md")
	require.NoError(t, err)
	tests := make(map[string]bool)
	require.NoError(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for _, m := range regexp.MustCompile(`\nfunc (Test\w+)`).FindAllSubmatch(source, -1) {
			tests[string(m[1])] = true
		}
		return err
	}))
	names := regexp.MustCompile("`(Test\\w+)`").FindAllStringSubmatch(string(page), -1)
	require.Greater(t, len(names), 50)
	for _, m := range names {
		require.True(t, tests[m[1]], m[1])
	}
}

// Every file that the page on the architecture names exists.
func TestArchitectureNamesFiles(t *testing.T) {
	doc, err := os.ReadFile("docs/architecture.md")
	require.NoError(t, err)
	named := regexp.MustCompile(`\b[a-z]+\.go\b`).FindAllString(string(doc), -1)
	require.NotEmpty(t, named)
	for _, file := range named {
		require.FileExists(t, file)
	}
}
