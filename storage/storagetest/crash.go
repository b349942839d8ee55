package storagetest

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// Kills is the environment variable that sets how often Crash and CrashServer kill a process.
// Default 12.
const Kills = "SHOAL_TEST_KILLS"

// crashDir is the environment variable with the directory of the process that is killed.
const crashDir = "SHOAL_TEST_CRASH_DIR"

// Crash tests that a process that is killed with SIGKILL loses nothing for which Commit has
// returned, and that no other data appears. Small Commits and Commits of several megabytes are
// in progress when the process is killed.
//
// Crash runs the calling test again in another process, in which Crash does not return.
func Crash(t *testing.T, open func(dir string) shoal.Storage) {
	t.Helper()
	if dir := os.Getenv(crashDir); dir != "" {
		fmt.Fprintln(os.Stderr, commitForEver(open(dir)))
		os.Exit(3) // on Windows, 1 is the status of a process that was killed
	}
	if testing.Short() {
		t.Skip("processes that are killed")
	}
	dir := t.TempDir()
	last := 0
	// Kills that all come before the first Commit would show nothing, so then there are more.
	for kills := killsOf(t); kills > 0 || last == 0; kills-- {
		printed := killSoon(t, dir, last)
		last = requireBatches(t, open(dir), max(printed, last))
	}
	t.Logf("%d commits", last)
}

func killsOf(t *testing.T) int {
	t.Helper()
	text := os.Getenv(Kills)
	if text == "" {
		return 12
	}
	kills, err := strconv.Atoi(text)
	require.NoError(t, err, Kills)
	return kills
}

func openIt(ctx context.Context, st shoal.Storage) error {
	if o, ok := st.(shoal.Opener); ok {
		return o.Open(ctx)
	}
	return nil
}

// commitForEver commits numbered batches, beginning after the last one in the store. It prints each
// number after the Commit has returned.
func commitForEver(st shoal.Storage) error {
	ctx := context.Background()
	if err := openIt(ctx, st); err != nil {
		return err
	}
	n := 0
	err := st.Scan(ctx, "state", nil, func(_, value []byte) (err error) {
		n, err = strconv.Atoi(string(value))
		return err
	})
	if err != nil {
		return err
	}
	fmt.Println("opened")
	for n++; ; n++ {
		if err := st.Commit(ctx, crashBatch(n)); err != nil {
			return err
		}
		if _, err := fmt.Println("batch", n); err != nil {
			return err
		}
	}
}

// crashBatch returns the operations of a batch: it creates a Space, changes all keys of a Space
// that all batches share, and deletes the Space of an earlier batch.
func crashBatch(n int) (ops []shoal.Op) {
	for i := range batchKeys(n) {
		size := batchValue
		if i%10 == 0 {
			size = batchBigValue
		}
		value := fmt.Sprint(n, " ", strings.Repeat("v", size))
		ops = append(ops, put(batchSpace(n), fmt.Sprintf("key%05d", i), value))
	}
	for i := range stateKeys {
		ops = append(ops, put("state", fmt.Sprint("key", i), strconv.Itoa(n)))
	}
	return append(ops, drop(batchSpace(n-batchesKept)))
}

const (
	stateKeys   = 50
	batchesKept = 7
	batchValue  = 400
	// Some drivers store large values separately.
	batchBigValue = 1500
)

// batchKeys returns the number of keys in a batch. Every fifth batch is large and has ten
// megabytes.
func batchKeys(n int) int {
	if n%5 == 0 {
		return 20_000
	}
	return 20
}

func batchSpace(n int) string { return fmt.Sprint("batch", n) }

// killSoon starts a process that commits, kills it at a random time, and returns the last number
// that it has printed.
func killSoon(t *testing.T, dir string, last int) (printed int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0],
		"-test.run=^"+strings.ReplaceAll(t.Name(), "/", "$/^")+"$")
	cmd.Env = append(os.Environ(), crashDir+"="+dir)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	lines := bufio.NewScanner(out)
	killed := make(chan struct{})
	kill := func() {
		defer close(killed)
		_ = cmd.Process.Kill() // if it has ended by itself, Wait returns the status
	}
	// The process may be killed while it opens the store, or after some Commits. This does not
	// depend on its speed.
	wait := rand.IntN(4)
	if wait == 0 {
		time.AfterFunc(rand.N(100*time.Millisecond), kill)
	}
	printed = last
	seen := 1
	for ; lines.Scan(); seen++ {
		if seen == wait {
			time.AfterFunc(rand.N(400*time.Millisecond), kill)
		}
		if n, ok := strings.CutPrefix(lines.Text(), "batch "); ok {
			if number, err := strconv.Atoi(n); err == nil { // otherwise the line is incomplete
				printed = number
			}
		}
	}
	if seen > wait {
		<-killed
	}
	exit, ok := errors.AsType[*exec.ExitError](cmd.Wait())
	require.True(t, ok && (exit.ExitCode() == -1 || runtime.GOOS == "windows" && exit.ExitCode() == 1),
		"the process ended by itself: %s", &stderr)
	return printed
}

// requireBatches checks that all batches up to the printed one are there, and that the next one is
// there completely or not at all. It returns the number of the last batch.
func requireBatches(t *testing.T, st shoal.Storage, printed int) (last int) {
	t.Helper()
	require.NoError(t, openIt(t.Context(), st))
	defer func() { require.NoError(t, st.Close()) }()
	last = printed
	if len(scan(t, st, batchSpace(printed+1), nil)) > 0 {
		last++ // the process was killed between the Commit and the output
	}
	for n := max(1, last-2*batchesKept); n <= last+1; n++ {
		entries := scan(t, st, batchSpace(n), nil)
		if n <= last-batchesKept || n > last {
			require.Empty(t, brief(entries), "batch %d of %d", n, last)
			continue
		}
		require.Len(t, brief(entries), batchKeys(n), "batch %d of %d", n, last)
		for _, e := range entries {
			require.True(t, strings.HasPrefix(e.value, fmt.Sprint(n, " v")) &&
				len(e.value) >= batchValue, "batch %d of %d", n, last)
		}
	}
	if last > 0 {
		state := scan(t, st, "state", nil)
		require.Len(t, state, stateKeys)
		for _, e := range state {
			require.Equal(t, strconv.Itoa(last), e.value, "state after batch %d", last)
		}
	}
	return last
}
