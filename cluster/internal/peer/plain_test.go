package peer

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// plainOf returns the plain connection of the link to a node, nil if it has none.
func plainOf(m *Mesh, node string) *plainConn {
	r := m.remote(node)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.plain
}

func TestLinkLeavesGRPCAtItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var level atomic.Int64
		level.Store(plainLevel - 1)
		net, sb := memnet.New(1), new(sink)
		a := startWith(t, net.Host("a"), "a", 1, new(sink), func(c *Config) {
			c.Level = func() int { return int(level.Load()) }
		})
		defer a.Close()
		b := startWith(t, net.Host("b"), "b", 2, sb)
		defer b.Close()
		introduce(a, b)
		sb.hold(true)
		done := make(chan error, 1)
		a.Forward("b", []byte("x"), func(err error) { done <- err })
		time.Sleep(time.Minute)
		require.Nil(t, plainOf(a, "b"))

		level.Store(plainLevel)
		time.Sleep(2 * time.Second)
		plain := plainOf(a, "b")
		require.NotNil(t, plain)
		time.Sleep(time.Hour)
		require.Same(t, plain, plainOf(a, "b"), "the pings keep it open")
		sb.hold(false)
		require.NoError(t, <-done)
		require.NoError(t, send(a, "b", "y"))
		require.Equal(t, []string{"x", "y"}, sb.got)
	})
}

// onlyHTTP2 is a connection through a proxy that understands nothing else.
type onlyHTTP2 struct{ net.Conn }

func (c onlyHTTP2) Write(b []byte) (int, error) {
	if string(b) == plainPreamble {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestLinkStaysOnGRPCBehindAProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		a := startWith(t, network.Host("a"), "a", 1, new(sink), func(c *Config) {
			dial := c.Dial
			c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				conn, err := dial(ctx, addr)
				return onlyHTTP2{conn}, err
			}
		})
		defer a.Close()
		b, _ := start(t, network.Host("b"), "b", 2)
		defer b.Close()
		introduce(a, b)
		began := time.Now()
		for range 60 {
			time.Sleep(time.Second)
			require.NoError(t, send(a, "b", "x"))
		}
		require.Equal(t, time.Minute, time.Since(began), "no batch has waited")
		require.Nil(t, plainOf(a, "b"))
	})
}

func TestPlainConnectionRefusesBadInput(t *testing.T) {
	for name, input := range map[string]string{
		"another preamble": "\x00link 9\n",
		"a huge hello":     plainPreamble + "\xff\xff\xff\xff",
		"no hello":         plainPreamble + "\x00\x00\x00\x02\x10\x01",
		"a cut field":      plainPreamble + "\x00\x00\x00\x02\x0a\x7f",
		"silence":          plainPreamble,
	} {
		t.Run(name, func(t *testing.T) {
			pair(t, func(network *memnet.Network, a, _ *Mesh, _ *sink) {
				conn, err := network.Host("c").Dial(context.Background(), "b:9946")
				require.NoError(t, err)
				defer conn.Close()
				_, err = io.WriteString(conn, input)
				require.NoError(t, err)
				began := time.Now()
				_, _ = io.Copy(io.Discard, conn) // until it is closed
				require.LessOrEqual(t, time.Since(began), silenceTimeout)
				require.NoError(t, send(a, "b", "x"))
			})
		})
	}
}

func listenTCP(t *testing.T) net.Listener {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return l
}

func dialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// What the socket does not take at once arrives nevertheless, and before the next message.
func TestTrySendLeavesTheRestToAGoroutine(t *testing.T) {
	l := listenTCP(t)
	defer l.Close()
	out, err := dialTCP(t.Context(), l.Addr().String())
	require.NoError(t, err)
	in, err := l.Accept()
	require.NoError(t, err)
	sender, receiver := newPlainConn(t.Context(), out), newPlainConn(t.Context(), in)
	defer sender.close()
	defer receiver.close()
	if sender.socket == nil {
		t.Skip("this system has no writes that do not wait")
	}
	batch := bytes.Repeat([]byte("x"), maxFirstMessage/2)
	var count uint64
	next := func() proto.Message {
		count++
		return &peerpb.Frame{First: count, Batches: [][]byte{batch}}
	}
	for sender.trySend(next) { // until the buffers are full
	}
	total, sent := count+1, make(chan error, 1)
	go func() {
		_, err := sender.send(next)
		sent <- err
	}()
	for want := uint64(1); want <= total; want++ {
		var f peerpb.Frame
		require.NoError(t, receiver.recv(&f))
		require.Equal(t, want, f.First)
		require.Equal(t, [][]byte{batch}, f.Batches)
	}
	require.NoError(t, <-sent)
}

// Over TCP, the callers of Forward write some frames themselves, and the link's goroutine others.
// Each batch arrives once and in order, also when the connection breaks.
func TestBatchesKeepTheirOrderOverTCP(t *testing.T) {
	sb, meshes, addrs := new(sink), map[string]*Mesh{}, map[string]string{}
	for _, name := range []string{"a", "b"} {
		l := listenTCP(t)
		m := New(Config{
			Self: name, Boot: 1, Listener: l, Dial: dialTCP, Handler: sb,
			Logger: slog.New(slog.DiscardHandler), Level: func() int { return plainLevel },
		})
		m.Start()
		t.Cleanup(m.Close)
		meshes[name], addrs[name] = m, l.Addr().String()
	}
	a := meshes["a"]
	a.SetAddress("b", addrs["b"])
	a.NodeUp("b")
	require.Eventually(t, func() bool { return plainOf(a, "b") != nil }, 30*time.Second,
		time.Millisecond)
	var want []string
	var open sync.WaitGroup
	for i := range 3000 {
		want = append(want, strconv.Itoa(i))
		open.Add(1)
		a.Forward("b", []byte(want[i]), func(err error) {
			if err != nil {
				t.Error(err)
			}
			open.Done()
		})
		if i == 2500 {
			plainOf(a, "b").cancel()
		}
		if i%5 < 2 {
			open.Wait()
		}
	}
	open.Wait()
	sb.mu.Lock()
	defer sb.mu.Unlock()
	require.Equal(t, want, sb.got)
}
