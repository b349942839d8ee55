package mosquittoconf

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOverlappingTopicLines(t *testing.T) {
	for lines, want := range map[string]string{
		"# out 0;alarm/# out 2":                    "{alarm/# out 2  } {# out 0  }",
		"# both 0;alarm/# both 2":                  "{alarm/# both 2  } {# both 0  }",
		"# both 0;alarm/# in 1":                    "{# out 0  } {alarm/# in 1  } {# in 0  }",
		"# out 2;alarm/# out 0":                    "{# out 2  }",
		"a out 2;a out 0":                          "{a out 0  }",
		`alarm/# out 2;# out 0 "" site/`:           "{alarm/# out 2  site/} {# out 0  site/}",
		`# out 0 "" site/;alarm/# out 2 "" other/`: "{alarm/# out 2  site/} {# out 0  site/}",
		`+ in 0 here/ a/;+/b in 1`:                 "{b in 1 here/ a/} {+ in 0 here/ a/} {+/b in 1  }",
		"alarm/# out 2;# out 0":                    "",
		"a/# out 0;b/# both 2;a/# in 1":            "",
	} {
		r := convertBridge(t, "connection b;address h;topic "+strings.ReplaceAll(lines, ";", ";topic "))
		noted := slices.ContainsFunc(r.Notes, func(n string) bool { return strings.Contains(n, "overlap") })
		require.Equal(t, want != "", noted, lines)
		if noted {
			require.Equal(t, "["+want+"]", fmt.Sprint(r.settings.Bridges["b"].Topics), lines)
		}
	}
}

func convertBridge(t *testing.T, lines string) *Result {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "main.conf")
	require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(open+lines, ";", "\n")), 0o600))
	r, err := Convert(path, Options{Dir: dir, DataDir: dir, Host: "host"})
	require.NoError(t, err)
	return r
}
