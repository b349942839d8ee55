package repotest

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Some packages open their private state to the tests of the packages above them, in a file
// internals.go. Code that is not a test must not use that.
func TestOnlyTestsUseInternals(t *testing.T) {
	use := regexp.MustCompile(`\.Internals\(\)|Fixture\{`)
	for _, pattern := range []string{"*.go", "internal/*/*.go", "internal/*/*/*.go"} {
		files, err := filepath.Glob(pattern)
		require.NoError(t, err)
		require.NotEmpty(t, files)
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") || filepath.Base(file) == "internals.go" {
				continue
			}
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			require.Empty(t, use.FindString(string(source)), file)
		}
	}
}

// Go's cache of test results does not see what a child process compiles or reads. So a test links
// the programs that it starts (programtest.Binary), and runs go only through package testcache.
func TestNoTestRunsGoBehindTheCache(t *testing.T) {
	runsGo := regexp.MustCompile(`exec\.Command(Context)?\(([^,\n]+, )?"go"`)
	require.NoError(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		isTest := strings.HasSuffix(path, "_test.go") || strings.Contains(path, "testkit")
		if err != nil || !isTest || filepath.Ext(path) != ".go" || filepath.Base(path) == "testcache.go" {
			return err
		}
		source, err := os.ReadFile(path)
		require.Empty(t, runsGo.FindString(string(source)), "%s: use testcache.Go", path)
		return err
	}))
}

// Other tests add to the heap, the allocations and the goroutines of a process. So a test reads them
// only through package alone, which gives it a process of its own.
func TestOnlyTestsThatAreAloneMeasureTheirProcess(t *testing.T) {
	measures := regexp.MustCompile(`runtime\.(ReadMemStats|NumGoroutine)\(|testing\.AllocsPerRun\(|"runtime/[m]etrics"`)
	require.NoError(t, filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		require.Empty(t, measures.FindString(string(source)), "%s: use package alone", path)
		return err
	}))
}

// Users copy the examples into modules of their own, from which Go refuses an import of internal.
func TestExamplesImportNothingInternal(t *testing.T) {
	imports := goList(t, "-f", `{{$p := .ImportPath}}{{range .Imports}}{{$p}}:{{.}} {{end}}`, "./examples/...")
	require.Contains(t, imports, module+"/examples/cluster:"+module+"/admin")
	for _, pair := range imports {
		require.NotContains(t, pair, "/internal/")
	}
}
