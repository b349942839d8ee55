// Package programtest runs the programs as processes, for their tests.
package programtest

import (
	"bufio"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// Process is a running program.
type Process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when it has ended

	mu      sync.Mutex
	lines   []string
	changed chan struct{} // closed and replaced for each new line
}

// Start starts the program, and kills it at the end of the test if it is still running. If the test
// has failed, it logs the output of the program.
func (b *Binary) Start(t testing.TB, args ...string) *Process {
	t.Helper()
	return b.StartBy(t, exec.Command, args...)
}

// StartBy is Start with a command that runs the program indirectly, such as that of Switch.Command.
// The command must replace itself by the program (exec), and not run it as a child process.
func (b *Binary) StartBy(t testing.TB, command func(path string, args ...string) *exec.Cmd,
	args ...string,
) *Process {
	t.Helper()
	cmd := command(b.Path(t), args...)
	if cmd.Dir == "" {
		cmd.Dir = t.TempDir() // the server keeps its data in the working directory
	}
	return StartCommand(t, cmd)
}

// StartCommand is [Binary.Start] for any command.
func StartCommand(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p := &Process{cmd: cmd, done: make(chan struct{}), changed: make(chan struct{})}
	stderr, err := p.cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, p.cmd.Start())
	go func() {
		defer close(p.done)
		for s := bufio.NewScanner(stderr); s.Scan(); {
			p.add(s.Text())
		}
		_ = p.cmd.Wait() // the result is also in ProcessState
	}()
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("%s wrote:\n%s", strings.Join(cmd.Args, " "), strings.Join(p.Lines(), "\n"))
		}
	})
	return p
}

// PID returns the ID of the process.
func (p *Process) PID() int { return p.cmd.Process.Pid }

func (p *Process) add(line string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lines = append(p.lines, line)
	close(p.changed)
	p.changed = make(chan struct{})
}

// Lines returns the lines that the program has written to standard error so far.
func (p *Process) Lines() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return append([]string(nil), p.lines...)
}

// Await waits until the program has written a line that contains text.
func (p *Process) Await(t testing.TB, text string) {
	t.Helper()
	timeout := time.After(timelimit.Of(30 * time.Second))
	for {
		p.mu.Lock()
		changed := p.changed
		found := strings.Contains(strings.Join(p.lines, "\n"), text)
		p.mu.Unlock()
		if found {
			return
		}
		select {
		case <-changed:
		case <-p.done:
			require.Contains(t, strings.Join(p.Lines(), "\n"), text,
				"the program ended with status %d", p.cmd.ProcessState.ExitCode())
		case <-timeout:
			require.Fail(t, "the program did not write "+text, strings.Join(p.Lines(), "\n"))
		}
	}
}

// Signal sends a signal.
func (p *Process) Signal(t testing.TB, s syscall.Signal) {
	t.Helper()
	require.NoError(t, p.cmd.Process.Signal(s))
}

// Exit waits until the program ends, and returns its exit status.
func (p *Process) Exit(t testing.TB) int {
	t.Helper()
	select {
	case <-p.done:
	case <-time.After(timelimit.Of(30 * time.Second)):
		require.Fail(t, "the program did not end", strings.Join(p.Lines(), "\n"))
	}
	return p.cmd.ProcessState.ExitCode()
}

// Interrupt sends SIGINT, like Ctrl-C, and waits until the program ends. It fails the test if the
// exit status is not 0.
func (p *Process) Interrupt(t testing.TB) {
	t.Helper()
	p.Signal(t, syscall.SIGINT)
	require.Equal(t, 0, p.Exit(t), "%s", strings.Join(p.Lines(), "\n"))
}

// Kill ends the program with SIGKILL, and waits until it has ended.
func (p *Process) Kill() {
	_ = p.cmd.Process.Kill() // it may have ended already
	<-p.done
}
