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

type object = map[string]any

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

// documents parses a YAML file with several documents.
func documents(t *testing.T, text string) (all []object) {
	t.Helper()
	for d := yaml.NewDecoder(strings.NewReader(text)); ; {
		var o object
		if d.Decode(&o) != nil {
			break
		}
		if o != nil {
			all = append(all, o)
		}
	}
	require.NotEmpty(t, all)
	return all
}

// at returns the value at a path of keys and list indices.
func at(t *testing.T, v any, path ...any) any {
	t.Helper()
	for i, p := range path {
		switch key := p.(type) {
		case string:
			o, ok := v.(object)
			require.True(t, ok, "%v has no %v", path[:i], p)
			v = o[key]
		case int:
			l, ok := v.([]any)
			require.True(t, ok && key < len(l), "%v has no %v", path[:i], p)
			v = l[key]
		}
		require.NotNil(t, v, "%v", path[:i+1])
	}
	return v
}
