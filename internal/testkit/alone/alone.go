// Package alone gives a test a process of its own, and measures that process.
//
// The heap, the allocations and the goroutines belong to the whole process. Tests that run at the
// same time add to them, and so does whatever earlier tests have left behind. So a test that judges
// by them starts with
//
//	if alone.Rerun(t) {
//		return
//	}
//
// The functions that measure fail any other test. Benchmarks may call them.
package alone

import (
	"flag"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// variable is set in the process that Rerun starts.
const variable = "SHOAL_TEST_ALONE"

// isAlone reports whether this process runs only one test. A worker of the fuzzer does.
func isAlone() bool {
	return os.Getenv(variable) != "" || flag.Lookup("test.fuzzworker").Value.String() == "true"
}

// Rerun runs the test in a new process of the test binary, gives t the result, and returns true.
// In that process it returns false. Call it outside of synctest.Test.
func Rerun(t *testing.T) bool {
	t.Helper()
	if isAlone() {
		return false
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self, arguments(t.Name())...)
	cmd.Env = append(os.Environ(), variable+"=1")
	out, err := cmd.CombinedOutput()
	text := string(out)
	switch {
	case err != nil:
		t.Fatalf("in a process of its own: %v\n%s", err, text)
	case strings.Contains(text, "--- SKIP: "+t.Name()+" "):
		t.Skip(text)
	case !strings.Contains(text, "--- PASS: "+t.Name()+" "):
		t.Fatalf("the new process has not run the test:\n%s", text)
	}
	t.Log(text)
	return true
}

// arguments returns the flags that run only this test, at the length and with the settings of this
// process.
func arguments(test string) []string {
	levels := strings.Split(test, "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	args := []string{"-test.v", "-test.parallel=1", "-test.run=" + strings.Join(levels, "/")}
	flag.Visit(func(f *flag.Flag) {
		name, ofTesting := strings.CutPrefix(f.Name, "test.")
		if !ofTesting || name == "short" || name == "timeout" || name == "gocoverdir" {
			args = append(args, "-"+f.Name+"="+f.Value.String())
		}
	})
	return args
}

func requireAlone(t testing.TB) {
	t.Helper()
	if _, isBenchmark := t.(*testing.B); !isBenchmark && !isAlone() {
		t.Fatal("other tests would change this measurement: begin the test with alone.Rerun")
	}
}

// Allocated returns the number of bytes that the process has allocated so far.
func Allocated(t testing.TB) int64 {
	t.Helper()
	return int64(Stats(t).TotalAlloc)
}

// Heap returns the number of bytes in live objects.
func Heap(t testing.TB) int64 {
	t.Helper()
	return int64(Live(t).HeapAlloc)
}

// Live collects all garbage, and returns the statistics of what remains.
func Live(t testing.TB) *runtime.MemStats {
	t.Helper()
	runtime.GC()
	runtime.GC() // the second one empties the pools
	return Stats(t)
}

// Stats returns the present statistics of the memory.
func Stats(t testing.TB) *runtime.MemStats {
	t.Helper()
	requireAlone(t)
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return &m
}

// Goroutines returns the number of goroutines.
func Goroutines(t testing.TB) int {
	t.Helper()
	requireAlone(t)
	return runtime.NumGoroutine()
}

// AllocsPerRun is testing.AllocsPerRun, which also counts for the whole process.
func AllocsPerRun(t testing.TB, runs int, f func()) float64 {
	t.Helper()
	requireAlone(t)
	return testing.AllocsPerRun(runs, f)
}
