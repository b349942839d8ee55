package programtest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
)

// Binary is a program that is linked into the test binary. The test binary becomes the program when
// it is started under the program's name. So Go's cache of test results sees each change of the
// program, and flags such as -race apply to it.
type Binary struct {
	Name string
	// Main runs the program, and returns its exit status.
	Main func(args []string) int

	path string // a link with the name Name to the test binary
}

// Main runs the program under whose name the process was started, and otherwise the tests. Call it
// as the last step of TestMain. It does not return. With -short it leaves the tests out.
func Main(m *testing.M, programs ...*Binary) {
	for _, b := range programs {
		if filepath.Base(os.Args[0]) == b.Name {
			os.Exit(b.Main(os.Args[1:]))
		}
	}
	longtest.NotShort()
	status, err := runTests(m, programs)
	if err != nil {
		fmt.Fprintln(os.Stderr, "programtest:", err)
		status = 1
	}
	os.Exit(status)
}

// runTests runs the tests while each program has its link.
func runTests(m *testing.M, programs []*Binary) (status int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	dir, err := os.MkdirTemp("", "shoal-programs-")
	if err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	for _, b := range programs {
		b.path = filepath.Join(dir, b.Name)
		if err := os.Symlink(self, b.path); err != nil {
			return 0, err
		}
	}
	return m.Run(), nil
}

// Path returns the path that starts the program.
func (b *Binary) Path(t testing.TB) string {
	t.Helper()
	require.NotEmpty(t, b.path, "TestMain must pass %s to programtest.Main", b.Name)
	return b.path
}
