package config

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// docs/configuration.md has all keys, with the descriptions in the code.
func TestReferenceOfKeys(t *testing.T) {
	const path, begin, end = "../../../docs/configuration.md", "/config -->\n", "<!-- end of keys -->"
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	before, rest, _ := strings.Cut(string(content), begin)
	_, after, found := strings.Cut(rest, end)
	require.True(t, found)
	var table strings.Builder
	table.WriteString("\n| Key, flag | Default | Meaning |\n|---|---|---|\n")
	writeKeys(t, &table, reflect.TypeFor[Config](), "", make(map[reflect.Type]string))
	for _, section := range []string{"sources", "bridges", "streams"} {
		writeNamed(t, &table, section)
	}
	page := before + begin + table.String() + "\n" + end + after
	if os.Getenv("UPDATE") != "" {
		require.NoError(t, os.WriteFile(path, []byte(page), 0o600))
		return
	}
	require.Equal(t, page, string(content), "UPDATE=1 go test ./internal/server/config writes it anew")
}

// writeKeys writes the keys of a section. A section of a type that is in written refers to the first
// section of that type.
func writeKeys(t *testing.T, table *strings.Builder, section reflect.Type, path string,
	written map[reflect.Type]string,
) {
	if first, ok := written[section]; ok {
		fmt.Fprintf(table, "| `%s` | | has the same keys as `%s` |\n", path, first)
		return
	}
	written[section] = path
	code := func(before, prefix, text string) string {
		if text == "" {
			return ""
		}
		return before + "`" + prefix + text + "`"
	}
	for _, f := range fieldsOf(section, path) {
		switch {
		case f.older, f.named:
		case f.section:
			writeKeys(t, table, f.kind, f.path, written)
		case f.list:
			writeKeys(t, table, f.kind.Elem(), f.path+"[]", written)
		default:
			require.NotEmpty(t, f.doc, f.path)
			fmt.Fprintf(table, "| `%s`%s | %s | %s |\n", f.path, code(", ", "-", f.flag),
				code("", "", f.def), strings.ReplaceAll(f.doc, "|", `\|`))
		}
	}
}

// writeNamed writes the keys of all types of a section. Those that several types have come last.
func writeNamed(t *testing.T, table *strings.Builder, section string) {
	var rows []string
	typesOf := make(map[string][]string)
	var add func(name string, settings reflect.Type, path string)
	add = func(name string, settings reflect.Type, path string) {
		for _, f := range fieldsOf(settings, path) {
			require.NotEmpty(t, f.doc, f.path)
			row := fmt.Sprintf("%#q | %s | %s", f.path, strings.ReplaceAll("`"+f.def+"`", "``", ""), f.doc)
			if typesOf[row] == nil {
				rows = append(rows, row)
			}
			typesOf[row] = append(typesOf[row], name)
			if f.list && f.key != "rules" {
				add(name, f.kind.Elem(), f.path+"[]")
			}
		}
	}
	for _, kind := range types[section] {
		add(kind.name, kind.settings, "")
	}
	slices.SortStableFunc(rows, func(a, b string) int { return len(typesOf[a]) - len(typesOf[b]) })
	fmt.Fprintf(table, "\n## Keys of %s\n\n| Key | Default | Meaning |\n|---|---|---|\n", section)
	previous := ""
	for _, row := range rows {
		names := strings.Join(typesOf[row], ", ")
		if names != previous && hasTypes(section) {
			fmt.Fprintf(table, "| **For %s** |\n", names)
			previous = names
		}
		fmt.Fprintf(table, "| %s |\n", row)
	}
}
