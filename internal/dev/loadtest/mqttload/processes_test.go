//go:build integration

package main

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/loadtest/compare"
	"github.com/shoalmq/shoal/internal/testkit/testports"
)

// The program starts itself as the relay and as the generator.
const asProgram = "MQTTLOAD_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestCompareLeavesOutWhatIsNotInstalled(t *testing.T) {
	t.Setenv(asProgram, "1")
	out := t.TempDir()
	none := filepath.Join(out, "none")
	args := []string{
		"compare", "--shoal", none, "--mosquitto", none, "--mochi", none, "--flashmq", none,
		"--rmqtt", none, "--out", out, "--runs", "1", "--duration", "20ms",
		"--port", strconv.Itoa(testports.Reserve(t, 1)[0]), "--rows",
	}
	require.ErrorContains(t, run(append(args, "single", "--earlier", none)), "earlier build")
	require.ErrorContains(t, run([]string{"regression", "--out", out}), "with --earlier")
	require.ErrorContains(t, run(append(args, "nothing")), "choose from idle,single,")
	require.NoError(t, run(append(args, "single")))
	table, err := os.ReadFile(filepath.Join(out, "compare.md"))
	require.NoError(t, err)
	require.Regexp(t, `CPU per message \| [0-9.,]+ µs \|\n`, string(table))
	require.Contains(t, string(table), "| Scenario | Figure | relay |\n")
	require.FileExists(t, filepath.Join(out, "compare.svg"))
	require.ErrorContains(t, run([]string{"docs", out, out}), "no complete table")
}

// waitingGenerator records the cores on which the relays and the generators may run. A generator
// starts only when the other one is there.
const waitingGenerator = `#!/bin/sh
grep Cpus_allowed_list /proc/$$/status >>"$0.$1"
while [ "$(wc -l <"$0.$1")" -lt 2 ] && [ "$1" != relay ]; do sleep 0.01; done
exec "$` + asProgram + `" "$@"
`

func TestCellsThatRunTogetherShareACore(t *testing.T) {
	if _, err := exec.LookPath("taskset"); err != nil || runtime.NumCPU() < 2 {
		t.Skip("needs taskset and two cores")
	}
	self, err := os.Executable()
	require.NoError(t, err)
	t.Setenv(asProgram, self)
	script := filepath.Join(t.TempDir(), "generator")
	require.NoError(t, os.WriteFile(script, []byte(waitingGenerator), 0o755))
	table := compare.Regression()[0]
	table.Rows = table.Rows[1:2]
	for i := range table.Rows[0].Cells {
		table.Rows[0].Cells[i].Broker = "relay"
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	results, err := compare.Run(ctx, compare.Config{
		Generator: script, Earlier: script, Runs: 1, Duration: 20 * time.Millisecond,
		Ports: testports.Reserve(t, 2), Progress: t.Output(),
	}, []compare.Table{table}, compare.Results{})
	require.NoError(t, err)
	require.Regexp(t, `CPU per message \| [0-9.]+ \|\n`, results.Markdown(table))
	core := func(scenario string) string {
		text, err := os.ReadFile(script + "." + scenario)
		require.NoError(t, err)
		first, second, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
		require.Regexp(t, `:\s+\d+$`, first)
		require.Equal(t, first, second)
		return first
	}
	require.NotEqual(t, core("relay"), core("pairs"))
}
