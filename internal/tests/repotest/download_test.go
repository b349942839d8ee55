package repotest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/testcache"
)

// The folder of the second module, and its path. The zip of the library leaves it out.
const (
	devDir    = "internal/dev"
	devModule = module + "/" + devDir
)

// needDevModule skips a test that runs in the library's zip.
func needDevModule(t *testing.T) {
	t.Helper()
	if !hasDevModule() {
		t.Skip("it needs a checkout: the zip of the library lacks " + devDir)
	}
}

func hasDevModule() bool {
	_, err := os.Stat(devDir)
	return err == nil
}

// goInBothModules is testcache.Go in the workspace of both modules. In the library's zip, the
// command sees the library alone.
func goInBothModules(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	cmd := testcache.Go(t, args...)
	if hasDevModule() {
		cmd.Env = append(cmd.Env, "GOWORK="+filepath.Join(cmd.Dir, devDir, "go.work"))
	}
	return cmd
}

// goMod is a file go.mod, as go mod edit prints it.
type goMod struct {
	Require []struct {
		Path, Version string
		Indirect      bool
	}
	Replace []any
}

func readGoMod(t *testing.T, dir string) (mod goMod) {
	t.Helper()
	text := goOutput(t, "mod", "edit", "-json", filepath.Join(dir, "go.mod"))
	require.NoError(t, json.Unmarshal([]byte(text), &mod))
	require.NotEmpty(t, mod.Require)
	return mod
}

// Each embedder downloads all files of the library's module, also the data of its tests.
func TestLibraryHasNoLargeData(t *testing.T) {
	const largestFile, allTestData = 400 << 10, 1 << 20
	if _, err := os.Stat(".git"); err != nil {
		t.Skip("it needs a git checkout, to tell our files from those that a build has left")
	}
	require.FileExists(t, devDir+"/go.mod", "it keeps its folder out of the zip")
	testcache.DependOn(t, ".")
	files, err := exec.Command("git", "ls-files", "-z", ":!"+devDir).Output()
	require.NoError(t, err)
	var testData int64
	for file := range strings.SplitSeq(strings.TrimSuffix(string(files), "\x00"), "\x00") {
		info, err := os.Lstat(file)
		if os.IsNotExist(err) { // deleted, but not yet committed
			continue
		}
		require.NoError(t, err)
		require.LessOrEqual(t, info.Size(), int64(largestFile), "move %s to %s", file, devDir)
		if strings.Contains(file, "testdata/") {
			testData += info.Size()
		}
	}
	require.Positive(t, testData)
	require.LessOrEqual(t, testData, int64(allTestData), "move large test data to %s", devDir)
}

// Embedders see each line of go.mod, and their scanners report on it. So a library that only
// integration tests import belongs in the second module, with those tests.
func TestLibraryRequiresNothingForIntegrationTests(t *testing.T) {
	used := goList(t, "-deps", "-test", "-f", "{{with .Module}}{{.Path}}{{end}}", "./...")
	for _, r := range readGoMod(t, ".").Require {
		require.True(t, r.Indirect || slices.Contains(used, r.Path),
			"neither the library nor a quick test imports %s; move its users to %s", r.Path, devDir)
	}
}

// go install refuses the programs of a module with a replacement, and the library's zip would lack
// a part of a workspace.
func TestLibraryStandsAlone(t *testing.T) {
	require.Empty(t, readGoMod(t, ".").Replace)
	require.NoFileExists(t, "go.work")
}

// A workspace takes the higher of two versions. If they differed, our tests could run with another
// library than the one that we ship.
func TestBothModulesRequireTheSameVersions(t *testing.T) {
	needDevModule(t)
	shipped := make(map[string]string)
	for _, r := range readGoMod(t, ".").Require {
		shipped[r.Path] = r.Version
	}
	for _, r := range readGoMod(t, devDir).Require {
		if version, ok := shipped[r.Path]; ok {
			require.Equal(t, version, r.Version, "%s: raise it in go.mod, and run make tidy", r.Path)
		}
	}
}
