//go:build integration && unix

package cluster

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
)

// process is a node in another process.
type process struct {
	name string
	cmd  *exec.Cmd

	mu    sync.Mutex
	lines []string
}

func startProcesses(t *testing.T, names ...string) []*process {
	t.Helper()
	ports := testports.Reserve(t, len(names))
	var join []string
	for _, port := range ports {
		join = append(join, fmt.Sprint("127.0.0.1:", port))
	}
	all := make([]*process, len(names))
	for i, name := range names {
		p := &process{name: name, cmd: exec.Command(os.Args[0])}
		p.cmd.Env = append(os.Environ(), envNode+"="+name, fmt.Sprint(envPort, "=", ports[i]),
			envJoin+"="+strings.Join(join, ","))
		p.cmd.Stderr = os.Stderr
		in, err := p.cmd.StdinPipe()
		require.NoError(t, err)
		out, err := p.cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, p.cmd.Start())
		var read sync.WaitGroup
		read.Go(func() {
			for s := bufio.NewScanner(out); s.Scan(); {
				p.mu.Lock()
				p.lines = append(p.lines, s.Text())
				p.mu.Unlock()
			}
		})
		t.Cleanup(func() {
			_ = p.cmd.Process.Signal(syscall.SIGCONT) // it may have ended
			_ = in.Close()
			read.Wait()
			_ = p.cmd.Wait()
		})
		all[i] = p
	}
	return all
}

func (p *process) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	require.NoError(t, p.cmd.Process.Signal(s))
}

// said returns the last line that starts with a word, and all lines that start with it.
func (p *process) said(word string) (last string, all []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.lines {
		if strings.HasPrefix(l, word) {
			last = l
			all = append(all, l)
		}
	}
	return last, all
}

// All nodes are suspended at once, like the processes of a suspended machine. When they continue,
// no node is declared lost.
func TestAllProcessesPaused(t *testing.T) {
	longtest.Only(t, "processes that stand still for seconds")
	all := startProcesses(t, "c01", "c02", "c03")
	serving := func() bool {
		for _, p := range all {
			if last, _ := p.said("serving"); last != "serving true" {
				return false
			}
			if _, ups := p.said("up"); len(ups) < 3 {
				return false
			}
		}
		return true
	}
	eventually(t, time.Minute, "all serve", serving)
	for range 2 {
		for _, p := range all {
			p.signal(t, syscall.SIGSTOP)
		}
		time.Sleep(4 * time.Second) // that is what is tested
		for _, p := range all {
			p.signal(t, syscall.SIGCONT)
		}
		time.Sleep(2 * DefaultLeaseDuration)
		eventually(t, time.Minute, "all serve again", serving)
	}
	for _, p := range all {
		_, downs := p.said("down")
		require.Empty(t, downs, "as node %s has seen it", p.name)
	}
}
