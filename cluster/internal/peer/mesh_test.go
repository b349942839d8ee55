package peer

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/cluster/internal/format"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// sink accepts everything, but not while it is held.
type sink struct {
	mu   sync.Mutex
	got  []string
	held bool
	wait []func(error)
}

func (s *sink) hold(is bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held = is
	for _, accepted := range s.wait {
		accepted(nil)
	}
	s.wait = nil
}

func (s *sink) Receive(_ string, batch []byte, accepted func(error)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.got = append(s.got, string(batch))
	if s.held {
		s.wait = append(s.wait, accepted)
		return
	}
	accepted(nil)
}

func (s *sink) Serve(_ context.Context, _ string, req []byte) ([]byte, error) { return req, nil }
func (s *sink) Control(context.Context, string, []byte) ([]byte, error) {
	return []byte("control"), nil
}

func start(t testing.TB, h *memnet.Host, name string, boot uint64) (*Mesh, *sink) {
	t.Helper()
	s := &sink{}
	return startWith(t, h, name, boot, s), s
}

func startWith(t testing.TB, h *memnet.Host, name string, boot uint64, handler Handler,
	changes ...func(*Config),
) *Mesh {
	t.Helper()
	l, err := h.Listen(":9946")
	require.NoError(t, err)
	cfg := Config{
		Self: name, Boot: boot, Listener: l, Dial: h.Dial, Handler: handler,
		Logger: slog.New(slog.DiscardHandler),
	}
	for _, change := range changes {
		change(&cfg)
	}
	m := New(cfg)
	m.Start()
	return m
}

func pair(t *testing.T, fn func(net *memnet.Network, a, b *Mesh, sb *sink)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		a, _ := start(t, net.Host("a"), "a", 1)
		b, sb := start(t, net.Host("b"), "b", 2)
		introduce(a, b)
		fn(net, a, b, sb)
		a.Close()
		b.Close()
	})
}

// introduce tells the nodes "a" and "b" of each other.
func introduce(a, b *Mesh) {
	a.SetAddress("b", "b:9946")
	b.SetAddress("a", "a:9946")
	a.NodeUp("b")
	b.NodeUp("a")
}

func send(m *Mesh, to, batch string) error {
	done := make(chan error, 1)
	m.Forward(to, []byte(batch), func(err error) { done <- err })
	return <-done
}

// Nothing is sent for an hour, and the link and calls are as quick as before.
func TestIdleLinkIsHealthy(t *testing.T) {
	pair(t, func(_ *memnet.Network, a, b *Mesh, _ *sink) {
		require.NoError(t, send(a, "b", "x"))
		require.NoError(t, send(b, "a", "x"))
		a.mu.Lock()
		data := a.remotes["b"].data
		a.mu.Unlock()
		time.Sleep(time.Hour)
		began := time.Now()
		require.NoError(t, send(a, "b", "y"))
		answer, err := a.Call(context.Background(), "b", []byte("z"))
		require.NoError(t, err)
		require.Equal(t, "z", string(answer))
		require.Zero(t, time.Since(began))
		require.Same(t, data, a.remotes["b"].data)
	})
}

// Keep-alive pings detect a connection that has died without being closed.
func TestDeadLinkIsDetected(t *testing.T) {
	pair(t, func(net *memnet.Network, a, b *Mesh, sb *sink) {
		require.NoError(t, send(a, "b", "x"))
		net.Isolate("b")
		done := make(chan error, 1)
		a.Forward("b", []byte("y"), func(err error) { done <- err })
		time.Sleep(time.Minute)
		require.Empty(t, done, "only NodeDown gives a batch up")
		net.Heal()
		began := time.Now()
		require.NoError(t, <-done)
		require.Less(t, time.Since(began), 4*time.Second)
		require.Equal(t, []string{"x", "y"}, sb.got)
	})
}

// gRPC pauses for up to a second between its attempts to connect. That must not delay the first
// batch for a node that is back.
func TestNodeThatReturnsIsReachedAtOnce(t *testing.T) {
	pair(t, func(net *memnet.Network, a, b *Mesh, _ *sink) {
		require.NoError(t, send(a, "b", "x"))
		b.Close()
		time.Sleep(time.Minute)
		a.NodeDown("b")

		b, _ = start(t, net.Host("b"), "b", 3)
		defer b.Close()
		began := time.Now()
		b.NodeUp("a")
		introduce(a, b)
		require.NoError(t, send(a, "b", "y"))
		require.Zero(t, time.Since(began))
	})
}

// A node that replays its log sees others go and come while gRPC still sets up the connections to
// them. This test is for the race detector.
func TestNodeReturnsWhileItsConnectionIsSetUp(t *testing.T) {
	for range 20 {
		pair(t, func(_ *memnet.Network, a, _ *Mesh, _ *sink) {
			for range 20 {
				runtime.Gosched()
				a.NodeDown("b")
				a.NodeUp("b")
			}
			require.NoError(t, send(a, "b", "x"))
		})
	}
}

func TestTunnel(t *testing.T) {
	pair(t, func(_ *memnet.Network, a, b *Mesh, _ *sink) {
		c, err := a.DialTunnel(context.Background(), "b")
		require.NoError(t, err)
		d, err := b.AcceptTunnel()
		require.NoError(t, err)
		big := make([]byte, 1<<20)
		go func() {
			_, _ = c.Write(big)
		}()
		buf := make([]byte, len(big))
		n := 0
		for n < len(buf) {
			k, err := d.Read(buf[n:])
			require.NoError(t, err)
			n += k
		}
		require.NoError(t, d.SetReadDeadline(time.Now().Add(time.Second)))
		_, err = d.Read(buf)
		require.Error(t, err, "a deadline holds")
		require.NoError(t, d.SetReadDeadline(time.Time{}))
		require.NoError(t, c.Close())
		_, err = d.Read(buf)
		require.Error(t, err, "the other end closed")
		require.NoError(t, d.Close())
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, err = a.DialTunnel(ctx, "nobody")
		require.Error(t, err)
	})
}

// If a node has another address now, raft must not wait for an answer from the old one.
func TestTunnelEndsWhenItsNodeMoves(t *testing.T) {
	pair(t, func(_ *memnet.Network, a, _ *Mesh, _ *sink) {
		c, err := a.DialTunnel(context.Background(), "b")
		require.NoError(t, err)
		a.SetAddress("b", "elsewhere:9946")
		time.Sleep(time.Second)
		_, err = c.Write([]byte("x"))
		require.ErrorIs(t, err, io.ErrClosedPipe)
	})
}

// A node that now has the address of another one refuses what is meant for that one.
func TestWrongNodeRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		a, _ := start(t, net.Host("a"), "a", 1)
		c, sc := start(t, net.Host("b"), "c", 3)
		a.SetAddress("b", "b:9946")
		a.NodeUp("b")
		done := make(chan error, 1)
		a.Forward("b", []byte("x"), func(err error) { done <- err })
		_, err := a.Call(context.Background(), "b", nil)
		require.ErrorContains(t, err, `this is node "c"`)
		time.Sleep(10 * time.Second)
		require.Empty(t, sc.got)
		a.NodeDown("b")
		require.ErrorIs(t, <-done, shoal.ErrNodeLost)
		a.Close()
		c.Close()
	})
}

// A slow receiver delays the batches, but does not block the caller of Forward.
func TestForwardNeverBlocks(t *testing.T) {
	pair(t, func(net *memnet.Network, a, b *Mesh, sb *sink) {
		net.Isolate("b")
		batch := make([]byte, 1<<20)
		done := make(chan error, 200)
		began := time.Now()
		for range 80 {
			a.Forward("b", batch, func(err error) { done <- err })
		}
		require.Zero(t, time.Since(began))
		net.Heal()
		for range 80 {
			require.NoError(t, <-done)
		}
		require.Len(t, sb.got, 80)
	})
}

func TestCloseFailsWhatIsQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		a, _ := start(t, net.Host("a"), "a", 1)
		a.NodeUp("b") // its address is not known
		done := make(chan error, 10)
		for range 10 {
			a.Forward("b", nil, func(err error) { done <- err })
		}
		time.Sleep(time.Second)
		a.Close()
		for range 10 {
			require.ErrorIs(t, <-done, shoal.ErrClosed)
		}
		require.False(t, a.Forward("b", nil, func(error) { t.Error("done is called after Close") }))
		_, err := a.Control(context.Background(), "b", nil)
		require.ErrorIs(t, err, shoal.ErrClosed)
		a.SetAddress("b", "x")
		a.NodeUp("b")
		a.NodeDown("b")
	})
}

// BenchmarkForward sends batches of 100-byte messages over loopback-like memory; ns/op is per
// message.
func BenchmarkForward(b *testing.B) {
	for _, messages := range []int{1, 20, 200} {
		b.Run(fmt.Sprintf("%d-per-batch", messages), func(b *testing.B) {
			net := memnet.New(1)
			x, _ := start(b, net.Host("a"), "a", 1)
			l, err := net.Host("b").Listen(":9946")
			require.NoError(b, err)
			y := New(Config{
				Self: "b", Boot: 2, Listener: l, Dial: net.Host("b").Dial,
				Handler: accepting{&sink{}}, Logger: slog.New(slog.DiscardHandler),
			})
			y.Start()
			defer x.Close()
			defer y.Close()
			forwardAll(b, x, messages)
		})
	}
}

type accepting struct{ *sink }

func (accepting) Receive(_ string, _ []byte, accepted func(error)) { accepted(nil) }

// forwardAll keeps up to 64 MiB outstanding.
func forwardAll(b *testing.B, x *Mesh, messages int) {
	x.SetAddress("b", "b:9946")
	x.NodeUp("b")
	batch := make([]byte, 100*messages)
	window := make(chan struct{}, 4096)
	var wg sync.WaitGroup
	b.SetBytes(100)
	b.ReportAllocs()
	b.ResetTimer()
	for i := 0; i < b.N; i += messages {
		window <- struct{}{}
		wg.Add(1)
		x.Forward("b", batch, func(err error) {
			if err != nil {
				b.Error(err)
			}
			<-window
			wg.Done()
		})
	}
	wg.Wait()
}

// Two nodes whose levels overlap understand each other, whichever of them is newer; those
// whose levels do not are told so.
func TestLevels(t *testing.T) {
	for _, tc := range []struct {
		a, b    format.Levels
		cluster int
		fit     bool
	}{
		{format.Levels{Oldest: 1, Newest: 2}, format.Levels{Oldest: 1, Newest: 1}, 1, true},
		{format.Levels{Oldest: 1, Newest: 1}, format.Levels{Oldest: 1, Newest: 2}, 1, true},
		{format.Levels{Oldest: 1, Newest: 2}, format.Levels{Oldest: 2, Newest: 3}, 2, true},
		{format.Levels{Oldest: 2, Newest: 3}, format.Levels{Oldest: 1, Newest: 1}, 2, false},
		{format.Levels{Oldest: 1, Newest: 1}, format.Levels{Oldest: 2, Newest: 3}, 2, false},
	} {
		t.Run(tc.a.String()+" and "+tc.b.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := memnet.New(1)
				begin := func(name string, boot uint64, levels format.Levels) (*Mesh, *sink) {
					h := net.Host(name)
					l, err := h.Listen(":9946")
					require.NoError(t, err)
					s := &sink{}
					m := New(Config{
						Self: name, Boot: boot, Listener: l, Dial: h.Dial, Handler: s,
						Logger: slog.New(slog.DiscardHandler),
						Levels: levels, Level: func() int { return tc.cluster },
					})
					m.Start()
					return m, s
				}
				a, _ := begin("a", 1, tc.a)
				b, sb := begin("b", 2, tc.b)
				defer a.Close()
				defer b.Close()
				a.SetAddress("b", "b:9946")
				a.NodeUp("b")
				done := make(chan error, 1)
				require.True(t, a.Forward("b", []byte("x"), func(err error) { done <- err }))
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				_, err := a.Call(ctx, "b", []byte("y"))
				if tc.fit {
					require.NoError(t, err)
					require.NoError(t, <-done)
					return
				}
				require.ErrorContains(t, err, "speaks levels "+tc.b.String())
				time.Sleep(time.Minute)
				require.Empty(t, sb.got)
			})
		})
	}
}

// A node is replaced by one with another name. The others do not call it forever.
func TestNodeThatIsGoneIsNotCalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New(1)
		var calls atomic.Int64
		host := n.Host("a")
		a := startWith(t, host, "a", 1, &sink{}, func(c *Config) {
			c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				calls.Add(1)
				return host.Dial(ctx, addr)
			}
		})
		b, _ := start(t, n.Host("b"), "b", 2)
		defer b.Close()
		defer a.Close()
		introduce(a, b)
		require.NoError(t, send(a, "b", "x"))
		_, err := a.Control(context.Background(), "b", nil)
		require.NoError(t, err)
		n.Kill("b")
		time.Sleep(2 * time.Second)
		_, err = a.Control(context.Background(), "b", nil)
		require.Error(t, err)
		a.NodeDown("b")
		time.Sleep(time.Hour)
		before := calls.Load()
		require.Positive(t, before)
		time.Sleep(time.Hour)
		require.Equal(t, before, calls.Load())
	})
}
