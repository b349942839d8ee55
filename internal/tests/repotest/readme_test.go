package repotest

import (
	"bytes"
	"crypto/tls"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// The Go code of the README is in the examples, word for word, so it compiles and its test runs.
// A block that starts with a package clause is a whole file, because readers save it as one.
func TestReadmePrograms(t *testing.T) {
	files := []string{
		"examples/minimal/main.go", "examples/quickstart/main.go", "examples/quickstart/main_test.go",
	}
	block := regexp.MustCompile("(?s)```go\n(.*?)```")
	blocks := block.FindAllStringSubmatch(manual(t)["README.md"], -1)
	require.Len(t, blocks, len(files))
	indentation := regexp.MustCompile(`(?m)^\t+`)
	for i, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		_, code, found := strings.Cut(string(source), "package main\n")
		require.True(t, found, file)
		if printed, whole := strings.CutPrefix(blocks[i][1], "package main\n"); whole {
			require.Equal(t, code, printed, file)
			continue
		}
		require.Contains(t, indentation.ReplaceAllString(code, ""),
			indentation.ReplaceAllString(blocks[i][1], ""), file)
	}
}

// Every file and directory that the README and the pages in docs link to exists.
func TestDocsLinkToFiles(t *testing.T) {
	pages, err := filepath.Glob("docs/*.md")
	require.NoError(t, err)
	link := regexp.MustCompile(`\]\(([^)#]+)\)`)
	for _, page := range append(pages, "README.md", "CHANGELOG.md", loadToolPage) {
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

// Every test that a page names as `folder.TestName` or `TestName` exists.
func TestDocsNameTests(t *testing.T) {
	needDevModule(t)
	exists := make(map[string]bool)
	function := regexp.MustCompile(`\nfunc (Test\w+)`)
	require.NoError(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		for _, m := range function.FindAllStringSubmatch(string(source), -1) {
			exists[m[1]] = true
			exists[filepath.ToSlash(filepath.Dir(path))+"."+m[1]] = true
		}
		return err
	}))
	reference := regexp.MustCompile("`((?:[a-z/]+\\.)?Test\\w+)`")
	texts := manual(t)
	// This file names a test for each key of comqtt.
	const comqttKeys = "internal/server/config/comqttdoc_test.go"
	source, err := os.ReadFile(comqttKeys)
	require.NoError(t, err)
	texts[comqttKeys] = strings.ReplaceAll(string(source), `"`, "`")
	found := 0
	for page, text := range texts {
		for _, m := range reference.FindAllStringSubmatch(text, -1) {
			require.True(t, exists[m[1]], "%s: there is no %s", page, m[1])
			found++
		}
	}
	require.Greater(t, found, 50)
}

// anchor returns the part of a link that leads to a heading.
func anchor(heading string) string {
	words := regexp.MustCompile(`[^\w -]`).ReplaceAllString(strings.ToLower(heading), "")
	return "#" + strings.ReplaceAll(words, " ", "-")
}

// headings returns the links to all headings of the pages, such as "docs/server.md#listeners".
func headings(pages map[string]string) map[string]bool {
	heading := regexp.MustCompile(`(?m)^#+ (.*)$`)
	links := make(map[string]bool)
	for page, text := range pages {
		for _, m := range heading.FindAllStringSubmatch(text, -1) {
			links[page+anchor(m[1])] = true
		}
	}
	return links
}

// Every link to a heading of a page finds that heading.
func TestDocsLinkToHeadings(t *testing.T) {
	pages := manual(t)
	exists := headings(pages)
	link := regexp.MustCompile(`\]\(([^):#]*)(#[^)]+)\)`)
	found := 0
	for page, text := range pages {
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			target := page
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(page), m[1])
			}
			assert.True(t, exists[target+m[2]], "%s: there is no %s%s", page, target, m[2])
			found++
		}
	}
	require.Positive(t, found)
}

// Every page that a comment, an error, an alert, a script, a chart or the dashboard names exists.
// So does its heading, which follows a # or stands before the page in quotation marks.
func TestSourcesNamePagesThatExist(t *testing.T) {
	exists := headings(manual(t))
	reference := regexp.MustCompile(
		`(?:"([A-Z][^"\\\n]*)\\?"[\s/#]+(?:in|of)[\s/#]+)?\b(docs/[\w-]+\.md)\b(#[\w-]+)?`)
	pages, sections := 0, 0
	require.NoError(t, filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "bin", "testdata"}, d.Name()):
			return fs.SkipDir
		case !d.Type().IsRegular():
			return nil
		}
		source, err := os.ReadFile(path)
		if !bytes.Contains(source, []byte("docs/")) {
			return err
		}
		for _, m := range reference.FindAllStringSubmatch(string(source), -1) {
			quoted, page, section := m[1], m[2], m[3]
			assert.FileExists(t, page, "named in %s", path)
			pages++
			if quoted != "" {
				section = anchor(quoted)
			}
			if section != "" {
				assert.True(t, exists[page+section], "%s: there is no %s%s", path, page, section)
				sections++
			}
		}
		return err
	}))
	require.Greater(t, pages, 30)
	require.Greater(t, sections, 10)
}

// The table of contents links to every page.
func TestContentsListAllPages(t *testing.T) {
	pages := manual(t)
	for path := range pages {
		name, isPage := strings.CutPrefix(path, "docs/")
		if isPage && name != "README.md" {
			require.Contains(t, pages["docs/README.md"], "("+name+")")
		}
	}
}

// manual returns the text of the README, the changelog and each page in docs, by path.
func manual(t *testing.T) map[string]string {
	t.Helper()
	paths, err := filepath.Glob("docs/*.md")
	require.NoError(t, err)
	pages := make(map[string]string)
	for _, path := range append(paths, "README.md", "CHANGELOG.md", loadToolPage) {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		pages[path] = string(text)
	}
	return pages
}

// Every file that the page on the architecture names exists.
func TestArchitectureNamesFiles(t *testing.T) {
	doc, err := os.ReadFile("docs/architecture.md")
	require.NoError(t, err)
	named := regexp.MustCompile(`\b[a-z_/]+\.go\b`).FindAllString(string(doc), -1)
	require.NotEmpty(t, named)
	for _, file := range named {
		if strings.Contains(file, "/") {
			found, err := filepath.Glob("internal/*/" + file)
			require.NoError(t, err)
			file = append(found, "internal/"+file)[0]
		}
		require.FileExists(t, file)
	}
}

const loadToolPage = "internal/dev/loadtest/README.md"
