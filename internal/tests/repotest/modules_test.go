package repotest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/testcache"
)

// goList returns the words that go list prints for Linux. With cgo it lists all that may be linked.
func goList(t *testing.T, args ...string) []string {
	t.Helper()
	cmd := testcache.Go(t, append([]string{"list"}, args...)...)
	cmd.Env = append(cmd.Environ(), "GOOS=linux", "GOARCH=amd64", "CGO_ENABLED=1")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s", &stderr)
	return strings.Fields(string(out))
}

// Each module costs every embedder size, time and updates, so a new one must be a decision.
func TestLinkedModules(t *testing.T) {
	const path = "internal/tests/repotest/testdata/modules.txt"
	var text strings.Builder
	var earlier []string
	for _, pkg := range []string{".", "./cluster", "./cmd/shoal"} {
		modules := goList(t, "-deps", "-f", "{{with .Module}}{{if not .Main}}{{.Path}}{{end}}{{end}}", pkg)
		slices.Sort(modules)
		modules = slices.Compact(modules)
		fmt.Fprintf(&text, "# %s links %d modules. Those that are not above:\n", pkg, len(modules))
		for _, m := range modules {
			if !slices.Contains(earlier, m) {
				fmt.Fprintln(&text, m)
			}
		}
		earlier = modules
	}
	if os.Getenv("UPDATE") != "" {
		require.NoError(t, os.WriteFile(path, []byte(text.String()), 0o600))
	}
	want, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, string(want), text.String(),
		"if the change is meant, run UPDATE=1 go test ./internal/tests/repotest")
}

// The test of a client must not compile a store, a cluster or a library of assertions.
func TestShoaltestLinksOnlyTheRoot(t *testing.T) {
	const notStandard = "{{if not .Standard}}{{.ImportPath}}{{end}}"
	ofRoot := goList(t, "-deps", "-f", notStandard, ".")
	more := slices.DeleteFunc(goList(t, "-deps", "-f", notStandard, "./shoaltest"),
		func(path string) bool { return slices.Contains(ofRoot, path) })
	require.ElementsMatch(t, []string{module + "/shoaltest", module + "/storage/memory"}, more)
}

// A library of pebble refuses each new release of Go until it is raised. The pages that say so must
// name the release that it refuses today, and both remedies. The image and the workflows use the
// newest release that it accepts.
func TestPagesNameTheNewestGo(t *testing.T) {
	dir := goList(t, "-f", "{{.Dir}}", "github.com/cockroachdb/swiss")
	source, err := os.ReadFile(filepath.Join(strings.Join(dir, " "), "runtime_go1.20.go"))
	require.NoError(t, err)
	limit := regexp.MustCompile(`//go:build .*!go1\.(\d+)\) \|\| (\w+)`).FindStringSubmatch(string(source))
	require.NotNil(t, limit, "the limit is gone; remove it from the pages, and this test")
	refused, err := strconv.Atoi(limit[1])
	require.NoError(t, err)
	accepted := fmt.Sprint("1.", refused-1)
	for _, page := range []string{"README.md", "docs/server.md", "cluster/doc.go", "storage/disk/doc.go"} {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		for _, want := range []string{"Go 1." + limit[1], "-tags " + limit[2], "GOTOOLCHAIN=go" + accepted + "."} {
			require.Contains(t, string(text), want, page)
		}
	}
	files, err := filepath.Glob(".github/workflows/*.yml")
	require.NoError(t, err)
	for _, path := range append(files, "examples/deploy/docker/Dockerfile") {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		images := regexp.MustCompile(`golang:([\d.]*)`).FindAllStringSubmatch(string(text), -1)
		require.NotEmpty(t, images, path)
		for _, image := range images {
			require.Equal(t, accepted, image[1], path)
		}
	}
}
