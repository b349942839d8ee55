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

// split returns the comments of a Go file and the names in its code.
func split(source string, names map[string]bool) (comments string) {
	word := regexp.MustCompile(`\b[A-Z]\w*`)
	var b strings.Builder
	for line := range strings.Lines(source) {
		code, comment, _ := strings.Cut(line, "//")
		b.WriteString(comment)
		for _, name := range word.FindAllString(code, -1) {
			names[name] = true
		}
	}
	return b.String()
}

// The options, types, methods and fields that comments and pages name exist.
func TestDocumentationNamesWhatExists(t *testing.T) {
	texts := make(map[string]string)
	names := make(map[string]bool)
	err := filepath.WalkDir(".", func(file string, _ fs.DirEntry, err error) error {
		source := strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go")
		if err != nil || !source && !strings.HasSuffix(file, ".md") {
			return err
		}
		text, err := os.ReadFile(file)
		texts[file] = string(text)
		if source {
			texts[file] = split(string(text), names)
		}
		return err
	})
	require.NoError(t, err)
	option := regexp.MustCompile(`\bWith[A-Z]\w+`)
	qualified := regexp.MustCompile(`\b(?:shoal|cluster)\.[A-Z]\w*(?:\.[A-Z]\w*)?`)
	for file, text := range texts {
		if strings.Contains(file, "/internal/") {
			continue // which name options of libraries, too
		}
		if file == "CHANGELOG.md" {
			continue // which says what replaces the names that were removed
		}
		for _, name := range append(option.FindAllString(text, -1),
			qualified.FindAllString(text, -1)...) {
			for part := range strings.SplitSeq(name, ".") {
				if part != "shoal" && part != "cluster" && !strings.HasPrefix(part, "Test") &&
					!names[part] {
					t.Errorf("%s names %s, which does not exist", file, name)
				}
			}
		}
	}
}
