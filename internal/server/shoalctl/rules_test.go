package shoalctl

import (
	"os"
	"path/filepath"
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
