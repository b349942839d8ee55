package poll

import (
	"bytes"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

var patience = timelimit.Of(20 * time.Second)

func start(t *testing.T) *Poller {
	t.Helper()
	p, err := New()
	require.NoError(t, err)
	t.Cleanup(p.Close)
	return p
}

// pair returns a socket of p and its client.
func pair(t *testing.T, p *Poller, network string) (*socket, net.Conn) {
	t.Helper()
	address := "127.0.0.1:0"
	if network == "unix" {
		address = filepath.Join(t.TempDir(), "s")
	}
	l, err := new(net.ListenConfig).Listen(t.Context(), network, address)
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	client, err := new(net.Dialer).DialContext(t.Context(), network, l.Addr().String())
	require.NoError(t, err)
	require.NoError(t, client.SetDeadline(time.Now().Add(patience)))
	l = p.Listener(l)
	server, err := l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = client.Close(), server.Close() })
	require.Equal(t, l.Addr().String(), server.LocalAddr().String())
	s, ok := server.(*socket)
	require.True(t, ok)
	return s, client
}

func onBoth(t *testing.T, test func(t *testing.T, s *socket, client net.Conn)) {
	t.Helper()
	for _, network := range []string{"tcp", "unix"} {
		t.Run(network, func(t *testing.T) {
			s, client := pair(t, start(t), network)
			test(t, s, client)
		})
	}
}

type handlerFunc func() bool

func (f handlerFunc) Ready() bool { return f() }

// echo reads at most size bytes in each turn and writes them back. It closes s at the end.
func echo(s *socket, size int) {
	buf := make([]byte, size)
	s.Serve(handlerFunc(func() bool {
		n, err := s.TryRead(buf)
		if err == nil {
			_, err = s.Write(buf[:n])
		}
		if err != nil {
			_ = s.Close()
		}
		return err == nil
	}))
}

func roundTrip(t *testing.T, client net.Conn) {
	t.Helper()
	_, err := client.Write([]byte("x"))
	require.NoError(t, err)
	_, err = io.ReadFull(client, make([]byte, 1))
	require.NoError(t, err)
}

func receive[T any](t *testing.T, c <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(patience):
		t.Fatal("nothing has happened")
	}
	return v
}

// All bytes get a turn, also those that one read leaves, and so does an end that came with them.
func TestBytesAndTheEndThatArrivedBeforeServe(t *testing.T) {
	onBoth(t, func(t *testing.T, s *socket, client net.Conn) {
		_, err := client.Write([]byte("0123456789"))
		require.NoError(t, err)
		require.NoError(t, client.(interface{ CloseWrite() error }).CloseWrite())
		echo(s, 4)
		got, err := io.ReadAll(client)
		require.NoError(t, err)
		require.Equal(t, "0123456789", string(got))
	})
}

func TestMoreThanTheKernelBuffers(t *testing.T) {
	onBoth(t, func(t *testing.T, s *socket, client net.Conn) {
		echo(s, 1<<20)
		sent := bytes.Repeat([]byte("0123456789abcdefg"), 1<<20)
		go func() { _, _ = client.Write(sent) }()
		got := make([]byte, len(sent))
		_, err := io.ReadFull(client, got)
		require.NoError(t, err)
		require.True(t, bytes.Equal(sent, got))
	})
}

func TestReadDeadlineGivesATurn(t *testing.T) {
	s, _ := pair(t, start(t), "tcp")
	turns := make(chan time.Time, 1)
	s.Serve(handlerFunc(func() bool {
		if _, err := s.TryRead(make([]byte, 1)); err != nil {
			return false // a closed socket has turns until its Handler ends them
		}
		_ = s.SetReadDeadline(time.Time{})
		turns <- time.Now()
		return true
	}))
	for _, after := range []time.Duration{tick / 2, -time.Hour, 2 * tick} {
		require.NoError(t, s.SetReadDeadline(time.Now().Add(time.Hour)))
		due := time.Now().Add(after)
		require.NoError(t, s.SetReadDeadline(due))
		require.False(t, receive(t, turns).Before(due))
	}
}

func TestCallsThatBlockAreInterrupted(t *testing.T) {
	for name, c := range map[string]struct {
		interrupt func(s *socket) error
		want      error
	}{
		"close": {(*socket).Close, net.ErrClosed},
		"past":  {func(s *socket) error { return s.SetDeadline(time.Unix(1, 0)) }, os.ErrDeadlineExceeded},
		"soon": {
			func(s *socket) error { return s.SetDeadline(time.Now().Add(time.Millisecond)) },
			os.ErrDeadlineExceeded,
		},
	} {
		t.Run(name, func(t *testing.T) {
			onBoth(t, func(t *testing.T, s *socket, _ net.Conn) {
				failed := make(chan error, 2)
				go func() { _, err := s.Read(make([]byte, 1)); failed <- err }()
				go func() { _, err := s.Write(make([]byte, 32<<20)); failed <- err }()
				require.Eventually(t, func() bool {
					s.p.mu.Lock()
					defer s.p.mu.Unlock()
					return s.waits != nil && s.waits.read != nil && s.waits.write != nil
				}, patience, time.Millisecond)
				require.NoError(t, c.interrupt(s))
				require.ErrorIs(t, receive(t, failed), c.want)
				require.ErrorIs(t, receive(t, failed), c.want)
			})
		})
	}
}

func TestReadRepeatsTheEnd(t *testing.T) {
	onBoth(t, func(t *testing.T, s *socket, client net.Conn) {
		require.NoError(t, s.SetReadDeadline(time.Now().Add(patience)))
		require.NoError(t, client.Close())
		for range 3 {
			_, err := s.Read(make([]byte, 1))
			require.ErrorIs(t, err, io.EOF)
		}
	})
}

func TestCloseGivesATurn(t *testing.T) {
	s, _ := pair(t, start(t), "tcp")
	failed := make(chan error, 1)
	s.Serve(handlerFunc(func() bool {
		_, err := s.TryRead(make([]byte, 1))
		if err != nil {
			failed <- err
		}
		return err == nil
	}))
	require.NoError(t, s.Close())
	require.ErrorIs(t, receive(t, failed), net.ErrClosed)
}

// More turns block than there are workers, with Detach and without.
func TestBlockedTurnsDelayNobodyElse(t *testing.T) {
	for _, detach := range []bool{true, false} {
		p := start(t)
		blocked, release := make(chan struct{}), make(chan struct{})
		for range p.most + 2 {
			s, client := pair(t, p, "tcp")
			s.Serve(handlerFunc(func() bool {
				if detach {
					s.Detach()
				}
				blocked <- struct{}{}
				<-release
				return false
			}))
			_, err := client.Write([]byte("x"))
			require.NoError(t, err)
			receive(t, blocked)
		}
		s, client := pair(t, p, "tcp")
		echo(s, 16)
		roundTrip(t, client)
		close(release)
	}
}

// Sockets that always have more to read starve neither other sockets nor the runtime's own.
func TestBusySocketsDelayNobodyElse(t *testing.T) {
	p := start(t)
	var stop atomic.Bool
	defer stop.Store(true)
	for range 2 * p.most {
		s, client := pair(t, p, "tcp")
		s.Serve(handlerFunc(func() bool { return !stop.Load() })) // it never reads
		_, err := client.Write([]byte("x"))
		require.NoError(t, err)
	}
	s, client := pair(t, p, "tcp")
	echo(s, 16)
	for range 10 {
		roundTrip(t, client)
	}
}

// A socket that is closed while others write to it must not pass their bytes to the next socket
// that gets its descriptor.
func TestDescriptorsAreNotUsedAfterClose(t *testing.T) {
	p := start(t)
	var writers sync.WaitGroup
	defer writers.Wait()
	for i := range 200 {
		s, client := pair(t, p, "tcp")
		own := []byte{byte(i)}
		writers.Go(func() {
			for failures := 0; failures < 100; runtime.Gosched() {
				if _, err := s.TryWrite(own); err != nil {
					failures++
				}
			}
		})
		first := make([]byte, 1)
		_, err := client.Read(first)
		require.NoError(t, err)
		require.NoError(t, s.Close())
		rest, err := io.ReadAll(client)
		require.NoError(t, err)
		require.Equal(t, 1+len(rest), bytes.Count(append(rest, first...), own))
		require.NoError(t, client.Close())
	}
}

func TestDescriptorStaysOpenDuringACall(t *testing.T) {
	s, client := pair(t, start(t), "tcp")
	require.NoError(t, s.Control(func(fd uintptr) {
		require.NoError(t, s.Close())
		_, err := Send(fd, []byte("x"))
		require.NoError(t, err)
	}))
	got, err := io.ReadAll(client)
	require.NoError(t, err)
	require.Equal(t, "x", string(got))
}

func TestLaterKeepsTheOrder(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	s, _ := pair(t, start(t), "tcp")
	const n = 200 // the queue must grow
	called := make(chan int, n)
	s.Later(handlerFunc(func() bool {
		for i := range n {
			s.Later(handlerFunc(func() bool { called <- i; return false }))
		}
		return false
	}))
	for i := range n {
		require.Equal(t, i, receive(t, called))
	}
}

// Each deadline is due at the first tick after it, also after many revolutions and after a pause of
// the process.
func TestWheel(t *testing.T) {
	const revolution = slots * tick
	for _, step := range []time.Duration{0, 3 * revolution / 2} { // 0: whenever the timer is due
		w := wheel{timer: stoppedTimer(func() {})}
		now := 7 * revolution
		waiting := make(map[*socket]bool)
		for i, after := range []time.Duration{
			-time.Second, 1, tick, tick, tick + 1, revolution - 1, revolution, revolution + tick,
			5*revolution + tick, 5*revolution + tick, 9 * revolution,
		} {
			s := &socket{readDeadline: now + after}
			w.add(s, now)
			if i%4 == 3 {
				w.remove(s)
			} else {
				waiting[s] = true
			}
		}
		for began := now; w.setAt != 0; {
			now = max(now+step, time.Duration(w.setAt)*tick)
			w.advance(now, func(s *socket) {
				require.True(t, waiting[s])
				require.LessOrEqual(t, s.readDeadline, now)
				require.LessOrEqual(t, now-max(s.readDeadline, began), tick+step)
				delete(waiting, s)
			})
		}
		w.timer.Stop()
		require.Empty(t, waiting)
	}
}
