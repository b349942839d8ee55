package shoalctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// offline runs a command that needs no server.
func offline(t *testing.T, args ...string) (status int, output string) {
	t.Helper()
	var out strings.Builder
	c := &ctl{out: &out, err: &out, getenv: func(string) string { return "" }}
	return c.run(t.Context(), args), out.String()
}

func TestSecret(t *testing.T) {
	status, printed := offline(t, "secret")
	require.Zero(t, status)
	require.NoError(t, clusterapi.CheckSecret(clusterapi.SplitSecrets(printed)))

	path := filepath.Join(t.TempDir(), "cluster.secret")
	status, said := offline(t, "secret", path)
	require.Zero(t, status, said)
	status, said = offline(t, "secret", path)
	require.Equal(t, statusUsage, status)
	require.Contains(t, said, "exists")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, clusterapi.CheckSecret(clusterapi.SplitSecrets(string(content))))
	require.NotEqual(t, printed, string(content))
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.EqualValues(t, 0o600, info.Mode().Perm())
}

func TestAppendedSecretHasALineOfItsOwn(t *testing.T) {
	path := filepath.Join(t.TempDir(), "cluster.secret")
	require.NoError(t, os.WriteFile(path, []byte(clusterapi.NewSecret()), 0o600))
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	require.NoError(t, err)
	c := &ctl{out: f, err: f, getenv: func(string) string { return "" }}
	require.Zero(t, c.run(t.Context(), []string{"secret"}))
	require.NoError(t, f.Close())
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Len(t, clusterapi.SplitSecrets(string(content)), 2)
}
