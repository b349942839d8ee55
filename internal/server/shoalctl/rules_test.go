package shoalctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRuleWithAnEmptyPayloadIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rule.yml")
	require.NoError(t, os.WriteFile(path, []byte(`{filters: [a], actions: [{topic: b, payload: ""}]}`), 0o600))
	for _, args := range [][]string{{"--file", path}, {"--filter", "a", "--topic", "b", "--payload", ""}} {
		status, said := offline(t, append([]string{"rules", "set", "r"}, args...)...)
		require.Equal(t, statusUsage, status, said)
		require.Contains(t, said, "for an empty payload")
	}
}

func TestRuleFileIsReadLikeThatOfTheServer(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rule.yml")
	for line, says := range map[string]string{
		"if: !json.muted":                    "rule.yml:3:5: tags are not supported",
		"if: ! json.muted":                   "must be in quotes",
		"if: !!json.muted":                   "must be in quotes",
		"if:\n  ! json.muted":                "must be in quotes",
		"if:":                                "if: it has no value",
		"fi: a":                              `there is no key "fi"`,
		"---\nname: other":                   "a second document",
		"# " + strings.Repeat("long", 1<<20): "more than 1 MiB",
	} {
		require.NoError(t, os.WriteFile(path, []byte("filters: [a]\nactions: [{topic: b}]\n"+line), 0o600))
		status, said := offline(t, "rules", "set", "r", "--file", path)
		require.Equal(t, statusUsage, status, said)
		require.Contains(t, said, says)
	}
	status, said := offline(t, "rules", "set", "r", "--filter", "a", "--topic", "b", "--if", "")
	require.Equal(t, statusUsage, status, said)
}
