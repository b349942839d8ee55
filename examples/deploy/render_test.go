//go:build integration

package deploy_test

import (
	"fmt"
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
	return helm(t, "template", "test", "helm/shoal", "--values", valuesFile(t, values))
}

func valuesFile(t *testing.T, values object) string {
	t.Helper()
	text, err := yaml.Marshal(values)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "values.yaml")
	require.NoError(t, os.WriteFile(path, text, 0o600))
	return path
}

// helm runs helm without any Kubernetes cluster, and returns its output.
func helm(t *testing.T, args ...string) string {
	t.Helper()
	out, err := tryHelm(t, args...)
	require.NoError(t, err)
	return out
}

// tryHelm is like helm. The error has what helm has said about it.
func tryHelm(t *testing.T, args ...string) (string, error) {
	t.Helper()
	testcache.DependOn(t, "helm")
	cmd := exec.CommandContext(t.Context(), testservers.Tool(t, "helm"), args...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %s%s", err, out, &stderr)
	}
	return string(out), nil
}
