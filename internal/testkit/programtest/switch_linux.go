package programtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// Switch is a simulated network of hosts. Each host is a network namespace with its own IP address.
// All packets between them pass through the process of the test, which can drop and delay them. A
// Switch requires root and Linux.
type Switch struct {
	hosts []*switched

	mu    sync.Mutex
	rng   *rand.Rand
	links map[[2]int]link
	wg    sync.WaitGroup
}

// switched is one host of a Switch.
type switched struct {
	name, ip string
	tun      *os.File
}

// link is the state of the link from one host to another.
type link struct {
	cut        bool
	delay      time.Duration
	loss       float64
	resetUntil time.Time
}

const (
	subnet    = "10.99.0."
	device    = "shoal0"
	switchMTU = 9000
)

var switches atomic.Int64

// StartSwitch creates a network with the given number of hosts, and removes it at the end of the
// test. It returns nil if the process does not have the necessary privileges, or if the system does
// not support it.
func StartSwitch(t testing.TB, hosts int, seed uint64) *Switch {
	t.Helper()
	if os.Geteuid() != 0 {
		return nil
	}
	s := &Switch{rng: rand.New(rand.NewPCG(seed, 0x737769746368)), links: make(map[[2]int]link)}
	t.Cleanup(s.close)
	prefix := fmt.Sprintf("shoal-%d-%d-", os.Getpid(), switches.Add(1))
	for i := range hosts {
		h := &switched{name: prefix + strconv.Itoa(i), ip: subnet + strconv.Itoa(i+1)}
		if out, err := exec.Command("ip", "netns", "add", h.name).CombinedOutput(); err != nil {
			t.Logf("no network namespaces here: %v: %s", err, out)
			return nil
		}
		s.hosts = append(s.hosts, h)
		if err := h.open(); err != nil {
			t.Logf("no tunnels in network namespaces here: %v", err)
			return nil
		}
		for _, args := range [][]string{
			{"addr", "add", h.ip + "/24", "dev", device},
			{"link", "set", device, "mtu", strconv.Itoa(switchMTU), "up"},
			{"link", "set", "lo", "up"},
		} {
			out, err := exec.Command("ip", append([]string{"-n", h.name},
				args...)...).CombinedOutput()
			require.NoError(t, err, "ip %v: %s", args, out)
		}
	}
	for i := range s.hosts {
		s.wg.Go(func() { s.forward(i) })
	}
	return s
}

// inside runs fn in the network namespace of the host, on a new thread that ends afterwards.
func (h *switched) inside(fn func() error) error {
	done := make(chan error, 1)
	go func() {
		// The thread is never unlocked, so it ends with this goroutine and runs nothing else.
		runtime.LockOSThread()
		ns, err := os.Open("/run/netns/" + h.name)
		if err != nil {
			done <- err
			return
		}
		defer func() { _ = ns.Close() }()
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			done <- fmt.Errorf("entering network namespace %s: %w", h.name, err)
			return
		}
		done <- fn()
	}()
	return <-done
}

// open creates the network device of the host. This process reads and writes its packets.
func (h *switched) open() error {
	return h.inside(func() error {
		fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
		if err != nil {
			return err
		}
		req, err := unix.NewIfreq(device)
		if err != nil {
			return err
		}
		req.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, req); err != nil {
			_ = unix.Close(fd)
			return err
		}
		h.tun = os.NewFile(uintptr(fd), h.name)
		return nil
	})
}

// IP returns the IP address of a host.
func (s *Switch) IP(host int) string { return s.hosts[host].ip }

// Command returns a command that runs a program on a host.
func (s *Switch) Command(host int, path string, args ...string) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", s.hosts[host].name, path},
		args...)...)
}

// Listen opens a listener on a host.
func (s *Switch) Listen(host int, addr string) (l net.Listener, err error) {
	err = s.hosts[host].inside(func() (err error) {
		l, err = net.Listen("tcp", addr)
		return err
	})
	return l, err
}

// DialContext opens a connection from a host.
func (s *Switch) DialContext(ctx context.Context, host int,
	addr string,
) (conn net.Conn, err error) {
	err = s.hosts[host].inside(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", addr)
		return err
	})
	return conn, err
}

func (s *Switch) change(from, to int, fn func(l *link)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.links[[2]int{from, to}]
	fn(&l)
	s.links[[2]int{from, to}] = l
}

// Cut interrupts the link from one host to another, or repairs it.
func (s *Switch) Cut(from, to int, cut bool) { s.change(from, to, func(l *link) { l.cut = cut }) }

// Delay sets the delay of packets from one host to another.
func (s *Switch) Delay(from, to int, d time.Duration) {
	s.change(from, to, func(l *link) { l.delay = d })
}

// Loss sets the share of packets from one host to another that are lost, from 0 to 1.
func (s *Switch) Loss(from, to int, share float64) {
	s.change(from, to, func(l *link) { l.loss = share })
}

// Reset resets all TCP connections on which one host sends data to another within the next 300 ms.
func (s *Switch) Reset(from, to int) {
	s.change(from, to, func(l *link) { l.resetUntil = time.Now().Add(300 * time.Millisecond) })
}

// forward forwards the packets that a host sends.
func (s *Switch) forward(from int) {
	b := make([]byte, switchMTU)
	for {
		n, err := s.hosts[from].tun.Read(b)
		if err != nil {
			return
		}
		to, ok := s.destination(b[:n])
		if !ok {
			continue
		}
		s.mu.Lock()
		l := s.links[[2]int{from, to}]
		lost := l.cut || l.loss > 0 && s.rng.Float64() < l.loss
		s.mu.Unlock()
		switch {
		case lost:
		case l.delay > 0:
			packet := append([]byte(nil), b[:n]...)
			time.AfterFunc(l.delay, func() { _, _ = s.hosts[to].tun.Write(packet) })
		case time.Now().Before(l.resetUntil):
			_, _ = s.hosts[to].tun.Write(resetOf(b[:n]))
		default:
			_, _ = s.hosts[to].tun.Write(b[:n])
		}
	}
}

// destination returns the host to which an IPv4 packet is addressed.
func (s *Switch) destination(b []byte) (host int, ok bool) {
	if len(b) < 20 || b[0]>>4 != 4 {
		return 0, false
	}
	host = int(b[19]) - 1
	return host, host >= 0 && host < len(s.hosts)
}

func (s *Switch) close() {
	for _, h := range s.hosts {
		if h.tun != nil {
			_ = h.tun.Close()
		}
	}
	s.wg.Wait()
	for _, h := range s.hosts {
		_ = exec.Command("ip", "netns", "del", h.name).Run() // it may not exist
	}
}
