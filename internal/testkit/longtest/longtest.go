// Package longtest has the three lengths of the tests:
//
//	go test -short       the quick tests without processes, servers and simulated scenarios
//	go test              the quick tests
//	SHOAL_TEST_LONG=all  all tests at their full length, as in make test-long
//
// SHOAL_TEST_LONG=K/N selects share K of N, from 1. A test's name decides its share.
package longtest

import (
	"crypto/sha256"
	"encoding/binary"
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

const variable = "SHOAL_TEST_LONG"

// Enabled reports whether the test runs at its full length. Subtests follow their top-level test.
func Enabled(t testing.TB) bool {
	t.Helper()
	long, err := selects(os.Getenv(variable), t.Name())
	if err != nil {
		t.Fatal(err)
	}
	return long
}

func selects(value, test string) (bool, error) {
	if value == "" || value == "all" {
		return value == "all", nil
	}
	var share, shares uint32
	if _, err := fmt.Sscanf(value, "%d/%d", &share, &shares); err != nil ||
		share < 1 || share > shares {
		return false, fmt.Errorf("%s is %q; set it to all, or to a share such as 1/4", variable,
			value)
	}
	top, _, _ := strings.Cut(test, "/")
	return crc32.ChecksumIEEE([]byte(top))%shares == share-1, nil
}

// Only skips the test unless it is Enabled. why says what takes the time.
func Only(t testing.TB, why string) {
	t.Helper()
	if !Enabled(t) {
		t.Skipf("%s: make test-long runs it", why)
	}
}

// Or returns long if the test is Enabled, and otherwise quick. It sizes a test: its seeds, steps or
// messages.
func Or[T any](t testing.TB, quick, long T) T {
	t.Helper()
	if Enabled(t) {
		return long
	}
	return quick
}

// Cases returns all cases if the test is Enabled, and otherwise those that quick names.
func Cases[T any](t testing.TB, all map[string]T, quick ...string) map[string]T {
	t.Helper()
	some := make(map[string]T)
	for _, name := range quick {
		c, ok := all[name]
		if !ok {
			t.Fatalf("there is no case %q", name)
		}
		some[name] = c
	}
	return Or(t, some, all)
}

// Some returns all cases if the test is Enabled, and otherwise n of them. The name of the test
// chooses them, so a test always gets the same ones, and different tests get different ones.
func Some[T any](t testing.TB, n int, all []T) []T {
	t.Helper()
	if Enabled(t) || n >= len(all) {
		return all
	}
	hash := sha256.Sum256([]byte(t.Name()))
	first := int(binary.BigEndian.Uint16(hash[:]))
	some := make([]T, n)
	for i := range some {
		some[i] = all[(first+i*len(all)/n)%len(all)]
	}
	return some
}

// SomeOf is Some for cases with names.
func SomeOf[T any](t testing.TB, n int, all map[string]T) map[string]T {
	t.Helper()
	return Cases(t, all, Some(t, n, slices.Sorted(maps.Keys(all)))...)
}

// NotShort leaves out all tests of a package with -short, unless -run asks for some. It reports
// whether it has. Call it in TestMain.
func NotShort() bool {
	flag.Parse()
	if !testing.Short() || flag.Lookup("test.run").Value.String() != "" {
		return false
	}
	setFlag("test.run", "^$")
	return true
}

// CollectLess lets the heap grow further between garbage collections, unless GOGC is set. Call it
// in the TestMain of a package that simulates clusters: little lives for long there, and this saves
// a fifth of the time.
func CollectLess() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(400)
	}
}

// OneCore runs the quick tests of a package that simulates clusters on one core. go test gives the
// other cores to other packages, and a simulation takes a quarter less CPU on one. Long tests,
// benchmarks and runs with the race detector keep all cores. Call it in TestMain.
func OneCore() {
	flag.Parse()
	benchmarks := flag.Lookup("test.bench").Value.String() != ""
	if !isHeavy() && !benchmarks && os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
}

// OverlapWaits lets sixteen parallel tests run at a time, or four if they are long or have the race
// detector, unless -parallel says otherwise. Call it first in the TestMain of a package whose
// parallel tests mostly wait: the default is one for each core.
func OverlapWaits() {
	if isHeavy() {
		setFlag("test.parallel", "4")
	} else {
		setFlag("test.parallel", "16")
	}
}

// isHeavy reports whether long tests run, or the race detector.
func isHeavy() bool {
	info, ok := debug.ReadBuildInfo()
	race := ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
	return race || os.Getenv(variable) != ""
}

func setFlag(name, value string) {
	if err := flag.Set(name, value); err != nil {
		panic(err) // the caller is not in TestMain
	}
}
