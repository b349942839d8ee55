//go:build integration

package deploy_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal/internal/testkit/testcache"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// render renders the chart with helm.
func render(t *testing.T, values object) string {
	t.Helper()
	text, err := yaml.Marshal(values)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "values.yaml")
	require.NoError(t, os.WriteFile(path, text, 0o600))
	return helm(t, "template", "test", "helm/shoal", "--values", path)
}

// helm runs helm without any Kubernetes cluster, and returns its output.
func helm(t *testing.T, args ...string) string {
	t.Helper()
	testcache.DependOn(t, "helm")
	cmd := exec.CommandContext(t.Context(), testservers.Tool(t, "helm"), args...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s%s", out, &stderr)
	return string(out)
}
