package programtest

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Output runs the program until it ends. stdin is its standard input. Output returns the exit
// status, and what the program has written to standard output and to standard error.
func (b *Binary) Output(t testing.TB, stdin string,
	args ...string,
) (status int, stdout, stderr string) {
	t.Helper()
	var out, errs strings.Builder
	cmd := exec.CommandContext(t.Context(), b.Path(t), args...)
	cmd.Dir = t.TempDir()
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stdout = &out
	cmd.Stderr = &errs
	if err := cmd.Run(); err != nil {
		require.ErrorAs(t, err, new(*exec.ExitError))
	}
	return cmd.ProcessState.ExitCode(), out.String(), errs.String()
}

// StartIn is Start in the given directory and with additional environment variables.
func (b *Binary) StartIn(t testing.TB, dir string, env []string, args ...string) *Process {
	t.Helper()
	return b.StartBy(t, func(path string, args ...string) *exec.Cmd {
		cmd := exec.Command(path, args...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), env...)
		return cmd
	}, args...)
}
