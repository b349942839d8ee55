//go:build integration

package handlertest

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/signal"
	"runtime/pprof"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A node writes these lines to standard error.
const (
	isReady    = "the node is ready"
	handledAll = "all readings are handled"
)

// The ports of a node.
const (
	clientPort = iota
	peerPort
	raftPort
	gossipPort
	portsOfNode
)

func address(ports []int, node, port int) string {
	return fmt.Sprint("127.0.0.1:", ports[node*portsOfNode+port])
}

// nodeConfig is the argument of a node, as JSON.
type nodeConfig struct {
	Number   int
	Ports    []int // of all nodes
	Handler  string
	Takes    time.Duration
	Readings int
	Profile  string
}

func (c nodeConfig) String() string {
	text, _ := json.Marshal(c) //nolint:errchkjson // it has only numbers and strings
	return string(text)
}

func (c nodeConfig) nodes() int { return len(c.Ports) / portsOfNode }

func (c nodeConfig) port(which int) int { return c.Ports[c.Number*portsOfNode+which] }

// runFunc starts a node whose handler calls handle with the number of its readings. It returns when
// the node is ready, and leaves it running.
type runFunc func(ctx context.Context, cfg nodeConfig, handle func(readings int)) error

// nodeMain returns a program that runs a node until SIGINT.
func nodeMain(run runFunc) func(args []string) int {
	return func(args []string) int {
		if err := serve(args[0], run); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return 0
	}
}

func serve(argument string, run runFunc) error {
	var cfg nodeConfig
	if err := json.Unmarshal([]byte(argument), &cfg); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var handled atomic.Int64
	err := run(ctx, cfg, func(readings int) {
		time.Sleep(cfg.Takes)
		if handled.Add(int64(readings)) == int64(cfg.Readings) {
			fmt.Fprintln(os.Stderr, handledAll)
		}
	})
	if err != nil {
		return err
	}
	if cfg.Profile != "" {
		file, err := os.Create(cfg.Profile)
		if err != nil {
			return err
		}
		defer file.Close()
		if err := pprof.StartCPUProfile(file); err != nil {
			return err
		}
		defer pprof.StopCPUProfile()
	}
	fmt.Fprintln(os.Stderr, isReady)
	<-ctx.Done()
	return nil
}

func dial(b *testing.B, address string) net.Conn {
	b.Helper()
	conn, err := new(net.Dialer).DialContext(b.Context(), "tcp", address)
	require.NoError(b, err)
	b.Cleanup(func() { _ = conn.Close() })
	require.NoError(b, conn.SetDeadline(time.Now().Add(5*time.Minute)))
	return conn
}
