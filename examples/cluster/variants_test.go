//go:build integration

package main

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/program"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

// With the flags of a node, the program is that node and not the demonstration.
func TestNodeProgram(t *testing.T) {
	t.Parallel()
	ports := programtest.FreePorts(t, 4)
	p := binary.Start(t, "-node-name", "alone", "-raft-bootstrap", "-ws", "", "-http", "",
		"-tcp", fmt.Sprint("127.0.0.1:", ports[0]), "-gossip-port", fmt.Sprint(ports[1]),
		"-raft-port", fmt.Sprint(ports[2]), "-grpc-port", fmt.Sprint(ports[3]))
	p.Await(t, "shoal server started")
	p.Await(t, "leader=alone")
	p.Interrupt(t)
}

// output is a buffer for the output of a program that is still running.
type output struct {
	mu   sync.Mutex
	data bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.data.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.data.String()
}

// startTestDemo runs the demonstration on the given ports. The returned function stops it like
// Ctrl-C.
func startTestDemo(t *testing.T, ports []int, dir string) (*output, func() error) {
	t.Helper()
	var addresses []string
	for _, p := range ports {
		addresses = append(addresses, fmt.Sprint("127.0.0.1:", p))
	}
	ctx, cancel := context.WithCancel(t.Context())
	said := new(output)
	done := make(chan error, 1)
	go func() {
		err := runDemo(ctx, addresses, "127.0.0.1:0", dir,
			program.NewLogger(said, slog.LevelInfo), said)
		_, _ = fmt.Fprintln(said, "it has ended:", err) // to memory
		done <- err
	}()
	stop := func() error { cancel(); return <-done }
	t.Cleanup(func() {
		cancel()
		if t.Failed() {
			t.Log(said)
		}
	})
	require.Eventually(t, func() bool {
		return strings.Contains(said.String(), "Ctrl-C ends it")
	}, 30*time.Second, 10*time.Millisecond)
	return said, stop
}

// TestDemonstration is not parallel, since it closes ports and opens them again. A process that
// another test starts in between would keep them in use for a moment.
func TestDemonstration(t *testing.T) {
	ports := programtest.FreePorts(t, 3)
	dir := t.TempDir()
	said, stop := startTestDemo(t, ports, dir)
	for _, line := range []string{
		"shoal initializing", "all clients on this machine are accepted", "storage dir=" + dir, "found leader leader=c01",
		"node joined node=c01", "node joined node=c02", "node joined node=c03",
		fmt.Sprintf("attached listener address=127.0.0.1:%d protocol=tcp", ports[0]),
		fmt.Sprintf("attached listener address=127.0.0.1:%d protocol=tcp", ports[1]),
		fmt.Sprintf("attached listener address=127.0.0.1:%d protocol=tcp", ports[2]),
		"shoal server started", "The dashboard: http://127.0.0.1:", "/#token=shoal_",
		fmt.Sprintf("mosquitto_sub -h 127.0.0.1 -p %d", ports[0]),
		fmt.Sprintf("mosquitto_pub -h 127.0.0.1 -p %d", ports[2]),
	} {
		// A node may learn that another one has joined after it has begun to serve clients.
		require.Eventually(t, func() bool { return strings.Contains(said.String(), line) },
			30*time.Second, 10*time.Millisecond, line)
	}
	programtest.PrepareSession(t, ports[0], ports[2])
	require.NoError(t, stop())

	// After the restart the nodes use other ports between them, with the same data.
	_, stop = startTestDemo(t, ports, dir)
	programtest.RequireSession(t, ports[1], ports[2])
	require.NoError(t, stop())
}

func TestDemonstrationPortInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	said := new(output)
	addresses := []string{
		fmt.Sprint("127.0.0.1:", programtest.FreePorts(t, 1)[0]),
		l.Addr().String(),
	}
	err = runDemo(t.Context(), addresses, "127.0.0.1:0", t.TempDir(),
		program.NewLogger(said, slog.LevelInfo), said)
	require.ErrorContains(t, err, l.Addr().String()+" is already in use")
	require.ErrorContains(t, err, "node c02")
	require.Empty(t, said.String())
}
