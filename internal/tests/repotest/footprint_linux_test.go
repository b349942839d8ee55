package repotest

import (
	"bufio"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/testcache"
)

var footprint = flag.Bool("footprint", false, "run TestFootprint")

// TestFootprint builds and runs the programs in testdata/footprint, and compares their sizes and
// their resident memory with the table in the README. The memory varies more between machines.
func TestFootprint(t *testing.T) {
	if !*footprint {
		t.Skip("make footprint runs it")
	}
	const sizeTolerance, memoryTolerance = 0.05, 0.25
	bin := t.TempDir()
	const sources = "./internal/tests/repotest/testdata/footprint/"
	build := testcache.Go(t, "build", "-trimpath", "-ldflags=-s -w", "-o", bin+"/",
		sources+"broker", sources+"disk", sources+"node")
	build.Env = append(build.Env, "CGO_ENABLED=0")
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)

	pids := make(map[string]int)
	pids["broker"], _ = startIdle(t, filepath.Join(bin, "broker"))
	pids["disk"], _ = startIdle(t, filepath.Join(bin, "disk"))
	var leader string
	pids["node"], leader = startIdle(t, filepath.Join(bin, "node"), "c01")
	startIdle(t, filepath.Join(bin, "node"), "c02", leader)
	startIdle(t, filepath.Join(bin, "node"), "c03", leader)
	time.Sleep(10 * time.Second) // the README's figure is for this moment

	readme := manual(t)["README.md"]
	for name, pid := range pids {
		row := regexp.MustCompile(`/footprint/` + name + `/main.go\).*\| ([\d.]+) MB \| ([\d.]+) MB \|`).
			FindStringSubmatch(readme)
		require.NotNil(t, row, "the README has no row for %s", name)
		file, err := os.Stat(filepath.Join(bin, name))
		require.NoError(t, err)
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		require.NoError(t, err)
		resident := regexp.MustCompile(`VmRSS:\s+(\d+) kB`).FindStringSubmatch(string(status))
		require.NotNil(t, resident, "%s has ended", name)

		size, memory := float64(file.Size())/1e6, number(t, resident[1])*1024/1e6
		t.Logf("%s: %.1f MB, and %.0f MB of memory", name, size, memory)
		assert.InEpsilon(t, number(t, row[1]), size, sizeTolerance, "the size of %s in the README", name)
		assert.InEpsilon(t, number(t, row[2]), memory, memoryTolerance, "the memory of %s in the README", name)
	}
}

// startIdle starts a program, and waits until it is ready. A node prints its address first.
func startIdle(t *testing.T, program string, args ...string) (pid int, address string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"GOMAXPROCS=2"}
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	for lines := bufio.NewScanner(out); lines.Scan(); address = lines.Text() {
		if lines.Text() == "ready" {
			return cmd.Process.Pid, address
		}
	}
	require.FailNow(t, "it has ended", program)
	return 0, ""
}

func number(t *testing.T, text string) float64 {
	t.Helper()
	n, err := strconv.ParseFloat(text, 64)
	require.NoError(t, err)
	return n
}
