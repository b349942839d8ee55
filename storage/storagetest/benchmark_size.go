package storagetest

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// Entries is the environment variable that sets how many retained messages BenchmarkSize and
// BenchmarkBroker store. There is one session with ten messages for each ten retained messages.
// Default 20,000.
const Entries = "SHOAL_TEST_ENTRIES"

// BenchmarkSize measures the size of a Storage on disk, compared with the size of its entries:
// with many retained messages and sessions, and after all of them were changed three times and
// half of them were deleted. It also measures how long it takes to open and read the store. With
// -v, it prints each result at once.
func BenchmarkSize(b *testing.B, open func(dir string) shoal.Storage) {
	retained := entries(b)
	sessions := retained / 10
	report := func(value float64, unit string) {
		b.Helper()
		b.ReportMetric(value, unit)
		b.Logf("%.4g %s", value, unit)
	}
	for b.Loop() {
		dir := b.TempDir()
		st := open(dir)
		require.NoError(b, openIt(b.Context(), st))
		began := time.Now()
		for round := range 4 {
			write(b, st, retained, sessions, round)
			if round == 0 {
				report(float64(retained+10*sessions)/time.Since(began).Seconds(), "entries/s")
				report(float64(OnDisk(b, dir))/1e6, "MB-filled")
			}
		}
		for i := 0; i < sessions; i += 2 {
			commit(b, st, drop(sessionSpace(i)), del("retained", topic(2*i)),
				del("retained", topic(2*i+1)))
		}
		require.NoError(b, st.Close())
		report(float64(OnDisk(b, dir))/1e6, "MB-churned")

		began = time.Now()
		st = open(dir)
		require.NoError(b, openIt(b.Context(), st))
		report(time.Since(began).Seconds(), "s-open")
		count := 0
		for _, space := range append([]string{"retained"}, spaces(sessions)...) {
			require.NoError(b, st.Scan(b.Context(), space, nil, func([]byte, []byte) error {
				count++
				return nil
			}))
		}
		report(time.Since(began).Seconds(), "s-open-and-read")
		require.Equal(b, retained-2*((sessions+1)/2)+10*(sessions/2), count)
		require.NoError(b, st.Close())
	}
}

// entries returns the number of retained messages to store.
func entries(b *testing.B) int {
	b.Helper()
	text := os.Getenv(Entries)
	if text == "" {
		return 20_000
	}
	n, err := strconv.Atoi(text)
	require.NoError(b, err, Entries)
	return n
}

// write commits all entries, a thousand at a time.
func write(b *testing.B, st shoal.Storage, retained, sessions, round int) {
	var ops []shoal.Op
	add := func(op shoal.Op) {
		ops = append(ops, op)
		if len(ops) == 1000 {
			commit(b, st, ops...)
			ops = ops[:0]
		}
	}
	value := fmt.Sprintf("%0100d", round)
	for i := range retained {
		add(put("retained", topic(i), value))
	}
	for i := range sessions {
		for j := range 10 {
			add(put(sessionSpace(i), fmt.Sprintf("q%08d", j), value))
		}
	}
	commit(b, st, ops...)
}

func topic(i int) string        { return fmt.Sprintf("building/%05d/sensor/%07d", i%1000, i) }
func sessionSpace(i int) string { return fmt.Sprintf("session/client-%07d", i) }
func spaces(n int) (all []string) {
	for i := range n {
		all = append(all, sessionSpace(i))
	}
	return all
}

// OnDisk returns the space that the files in a directory use on disk. Holes in files do not
// count.
func OnDisk(b testing.TB, dir string) (size int64) {
	b.Helper()
	require.NoError(b, filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		size += allocated(info)
		return nil
	}))
	return size
}
