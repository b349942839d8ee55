// Package longtest is the switch between the quick tests, which go test runs by default, and the
// long ones, which make test-long runs by setting SHOAL_TEST_LONG=1.
package longtest

import (
	"os"
	"testing"
)

// Enabled reports whether the long tests run.
func Enabled() bool { return os.Getenv("SHOAL_TEST_LONG") != "" }

// Only skips the test unless the long tests run. why says what takes the time.
func Only(t testing.TB, why string) {
	t.Helper()
	if !Enabled() {
		t.Skipf("%s: make test-long runs it", why)
	}
}

// Or returns quick by default and long in the long tests. It sizes a test: its seeds, steps or
// messages.
func Or[T any](quick, long T) T {
	if Enabled() {
		return long
	}
	return quick
}
