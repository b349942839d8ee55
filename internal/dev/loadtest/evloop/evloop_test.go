//go:build integration && linux

package evloop

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/testports"
)

// recorder is a Handler that keeps what it gets. It leaves over input of less
// than four bytes, as if it spoke a protocol of four-byte packets.
type recorder struct {
	conn    Conn
	got     []byte
	opened  bool
	drained bool
	closed  bool
	err     error
}

func (r *recorder) Opened(*Conn)  { r.opened = true }
func (r *recorder) Drained(*Conn) { r.drained = true }
func (r *recorder) Closed(_ *Conn, err error) {
	r.closed = true
	r.err = err
}

func (r *recorder) Data(_ *Conn, b []byte) int {
	n := len(b) / 4 * 4
	r.got = append(r.got, b[:n]...)
	return n
}

func newPair(t *testing.T) (*Loop, *recorder, net.Conn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	l, err := New()
	if err != nil {
		t.Fatal(err)
	}
	r := &recorder{}
	r.conn.H = r
	if err := l.Dial(&r.conn, netip.MustParseAddrPort(ln.Addr().String()),
		netip.MustParseAddr("127.9.8.7")); err != nil {
		t.Fatal(err)
	}
	peer, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if got := peer.RemoteAddr().(*net.TCPAddr).IP.String(); got != "127.9.8.7" {
		t.Errorf("source address %s", got)
	}
	until(t, l, func() bool { return r.opened })
	t.Cleanup(func() {
		l.Drop(&r.conn)
		l.Close()
		peer.Close()
	})
	return l, r, peer
}

func until(t *testing.T, l *Loop, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !cond(); {
		if time.Now().After(end) {
			t.Fatal("timed out")
		}
		if err := l.Wait(10 * time.Millisecond); err != nil {
			t.Fatal(err)
		}
	}
}

func TestReadKeepsRemainder(t *testing.T) {
	l, r, peer := newPair(t)
	for _, part := range []string{"abc", "de", "fgh", "ijklm", "nop"} {
		before := len(r.got)
		_, err := peer.Write([]byte(part))
		require.NoError(t, err)
		if (before+len(part))/4 > before/4 {
			require.NoError(t, l.Wait(50*time.Millisecond))
		}
	}
	until(t, l, func() bool { return string(r.got) == "abcdefghijklmnop" })
	peer.Close()
	until(t, l, func() bool { return r.closed })
	if !errors.Is(r.err, io.EOF) {
		t.Errorf("closed with %v", r.err)
	}
}

func TestWriteBacklogAndPause(t *testing.T) {
	l, r, peer := newPair(t)
	want := bytes.Repeat([]byte("0123456789abcdef"), 2<<20/16*8)
	for rest := want; len(rest) > 0; rest = rest[1<<20:] {
		l.Write(&r.conn, rest[:1<<20])
	}
	if !r.conn.Blocked() {
		t.Fatal("the socket took 16 MiB")
	}
	l.Pause(&r.conn)
	go func() { _, _ = io.Copy(peer, peer) }() // echo
	until(t, l, func() bool { return r.drained })
	if len(r.got) > 0 {
		t.Error("read while paused")
	}
	l.Resume(&r.conn)
	until(t, l, func() bool { return len(r.got) >= len(want) })
	if !bytes.Equal(r.got, want) {
		t.Error("the echo differs")
	}
}

func TestDialRefused(t *testing.T) {
	l, err := New()
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	r := &recorder{}
	r.conn.H = r
	if err := l.Dial(&r.conn,
		netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(testports.Reserve(t, 1)[0])),
		netip.Addr{}); err != nil {
		if !errors.Is(err, syscall.ECONNREFUSED) {
			t.Error(err)
		}
		return
	}
	until(t, l, func() bool { return r.closed })
	if !errors.Is(r.err, syscall.ECONNREFUSED) {
		t.Errorf("closed with %v", r.err)
	}
}
