package file_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/internal/userfile"
	"github.com/shoalmq/shoal/internal/base/yamlfile"
)

func TestLongFileMeansTheSameInPieces(t *testing.T) {
	users := func(prefix string) string {
		var text strings.Builder
		for i := range 120 {
			fmt.Fprintf(&text, "  %s%d:\n    password: %q\n# %s\n\n", prefix, i, hash(t, "x"),
				strings.Repeat("-", 200))
		}
		return text.String()
	}
	a, b := users("a"), users("b")
	for name, text := range map[string]string{
		"plain":          "anonymous: true\nusers:\n" + a + b + "rules: [{allow: both, topic: 'a*'}]",
		"mistakes":       "users:\n" + a + "  x: {pasword: 1}\n" + b + "  y: {groups: [g]}\nrule: 1",
		"twice":          "users:\n" + a + b + a,
		"two keys":       "users:\n" + a + b + "users:\n" + users("c"),
		"in quotes":      "users:\n  x:\n    attributes:\n      a: '\n" + a + b + "  '\n",
		"all in quotes":  "unknown: '\nusers:\n" + a + b + "'",
		"in braces":      "users:\n  {\n" + a + b + "  }",
		"less indented":  "users:\n" + a + " x: {}\n" + b,
		"alias":          "users:\n  x: &x {}\n" + a + b + "  y: *x",
		"two documents":  "users:\n" + a + b + "---\nusers:\n" + a,
		"other line end": "users:\n  x: {}\u2028anonymous: true\n" + a + b,
		"windows":        strings.ReplaceAll("users:\n"+a+b, "\n", "\r\n"),
	} {
		parse := func(text string) *userfile.File {
			f := userfile.Parse("f", []byte(text))
			f.CheckComplete()
			return f
		}
		// A key in quotes is not looked for.
		whole := strings.ReplaceAll(text, "users:", `"users":`)
		want, got := parse(whole), parse(text)
		require.Equal(t, fmt.Sprint(want.Err()), fmt.Sprint(got.Err()), name)
		require.Equal(t, want.Users, got.Users, name)
		require.Equal(t, want.Typos, got.Typos, name)
	}

	_, pieces := yamlfile.ParseInPieces([]byte("users:\n"+a+b), "users")
	for piece := range pieces {
		require.Less(t, len(piece.Content), 2*120)
	}
}
