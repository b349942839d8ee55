//go:build integration && linux

package load

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/dev/loadtest/relay"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/wire"
)

func TestMain(m *testing.M) {
	longtest.NotShort()
	if len(os.Args) == 2 && os.Args[1] == WorkerCommand { // startProcess runs this binary
		if Worker(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

func reserve(t *testing.T) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(testports.Reserve(t, 1)[0]))
}

func startRelay(t *testing.T) netip.AddrPort {
	t.Helper()
	addr := reserve(t)
	listening := make(chan struct{})
	done := make(chan error, 1)
	go func() { done <- relay.Run(t.Context(), addr, func() { close(listening) }) }()
	select {
	case <-listening:
		t.Cleanup(func() { require.NoError(t, <-done) })
	case err := <-done:
		t.Fatal(err)
	}
	return addr
}

// startBroker starts Shoal, and returns the configuration with which to connect to it.
func startBroker(t *testing.T, transport string) Config {
	t.Helper()
	addr := reserve(t)
	cfg := config(addr)
	cfg.Transport = transport
	url := transport + "://" + addr.String()
	if cfg.websocket() {
		url += cfg.Path
	}
	options := []shoal.Option{shoal.WithAnonymous(), shoal.WithListen(url)}
	if transport == "tls" || transport == "wss" {
		cert, key, err := WriteCertificate(t.TempDir())
		require.NoError(t, err)
		pair, err := tls.LoadX509KeyPair(cert, key)
		require.NoError(t, err)
		cfg.CA = cert
		options = append(options,
			shoal.WithTLSConfig(&tls.Config{Certificates: []tls.Certificate{pair}}))
	}
	b, err := shoal.New(options...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
	return cfg
}

func config(addr netip.AddrPort) Config {
	return Config{
		Pub: []netip.AddrPort{addr}, Sub: []netip.AddrPort{addr}, Path: "/mqtt",
		Version: 4, Size: 64, Topic: "load", Publishers: 5, Subscribers: 5, Messages: 100,
		Window: 8, Batch: 4, PerPacket: 3, Wildcard: "mix", Filters: 30, Count: 200,
		Concurrency: 10, KeepAlive: 60, Drain: time.Minute, Timeout: 2 * time.Minute, Probe: true,
	}
}

type scenario func(context.Context, Config) (*Report, error)

// passes runs a scenario that must find no fault.
func passes(t *testing.T, s scenario, cfg Config) *Report {
	t.Helper()
	rep, err := s(t.Context(), cfg)
	require.NoError(t, err)
	require.Empty(t, rep.Failed)
	return rep
}

func value(t *testing.T, r *Report, key string) any {
	t.Helper()
	for _, f := range r.fields {
		if f.key == key {
			return f.value
		}
	}
	t.Fatalf("no %s in the report", key)
	return nil
}

func TestTrafficThroughTheRelay(t *testing.T) {
	cfg := config(startRelay(t))
	for _, cfg.Version = range []byte{4, 5} {
		for cfg.QoS = range byte(3) {
			require.EqualValues(t, 500, value(t, passes(t, Pairs, cfg), "delivered"))
			if cfg.QoS < 2 { // the relay copies packet identifiers, so those of publishers collide
				require.EqualValues(t, 2500, value(t, passes(t, FanIn, cfg), "delivered"))
				require.EqualValues(t, 2500, value(t, passes(t, FanOut, cfg), "delivered"))
			}
		}
	}
}

func TestEachTransport(t *testing.T) {
	for _, transport := range []string{"tcp", "tls", "ws", "wss"} {
		t.Run(transport, func(t *testing.T) {
			cfg := startBroker(t, transport)
			cfg.QoS, cfg.Messages = 1, 10
			for _, cfg.Size = range []int{16, 1000, 100_000} { // a frame has three kinds of length
				require.EqualValues(t, 50, value(t, passes(t, Pairs, cfg), "delivered"))
			}
			require.EqualValues(t, 5, value(t, passes(t, Conn, cfg), "alive"))
		})
	}
}

func TestUnknownCertificateIsRefused(t *testing.T) {
	cfg := startBroker(t, "tls")
	var err error
	cfg.CA, _, err = WriteCertificate(t.TempDir())
	require.NoError(t, err)
	_, err = Pairs(t.Context(), cfg)
	require.ErrorContains(t, err, "certificate")
}

func TestWrongPathIsReported(t *testing.T) {
	cfg := startBroker(t, "ws")
	cfg.Path = "/other"
	_, err := Pairs(t.Context(), cfg)
	require.ErrorContains(t, err, "404")
}

func TestScenariosWithState(t *testing.T) {
	cfg := startBroker(t, "tcp")
	cfg.QoS = 1
	rep := passes(t, Subs, cfg)
	require.EqualValues(t, 150, value(t, rep, "subacks"))
	require.EqualValues(t, 500, value(t, rep, "delivered"))
	require.EqualValues(t, 1000, value(t, passes(t, Retained, cfg), "delivered"))
	cfg.Share = "group"
	require.EqualValues(t, 500, value(t, passes(t, FanIn, cfg), "delivered"))
	cfg.Subscribers = 250
	require.EqualValues(t, 100, value(t, passes(t, Sessions, cfg), "delivered"))
	passes(t, Returning, cfg)
}

func TestFixedRate(t *testing.T) {
	cfg := config(startRelay(t))
	cfg.QoS = 1
	cfg.Messages = 0
	cfg.Duration = 50 * time.Millisecond
	cfg.Rate = 2000
	rep := passes(t, Pairs, cfg)
	require.EqualValues(t, 100, value(t, rep, "delivered"))
	require.Greater(t, value(t, rep, "seconds"), 0.0)
}

func TestConnectionsFromTwoProcesses(t *testing.T) {
	cfg := config(startRelay(t))
	cfg.Subscribers = 50
	cfg.Procs = 2
	cfg.Subscribe = true
	require.EqualValues(t, 50, value(t, passes(t, Conn, cfg), "alive"))
}

// startFaulty starts a proxy to the relay. In place of the tenth and the eleventh message for a
// subscriber, it sends what fault returns.
func startFaulty(t *testing.T, fault func(a, b []byte) [][]byte) netip.AddrPort {
	upstream := startRelay(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var copiers sync.WaitGroup
	t.Cleanup(func() {
		_ = l.Close()
		copiers.Wait()
	})
	copiers.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", upstream.String())
			if err != nil {
				t.Error(err)
				return
			}
			copiers.Go(func() {
				_, _ = io.Copy(server, client)
				_ = server.Close()
			})
			copiers.Go(func() {
				copyWithFault(client, server, fault)
				_ = client.Close()
			})
		}
	})
	return netip.MustParseAddrPort(l.Addr().String())
}

func copyWithFault(to io.Writer, from io.Reader, fault func(a, b []byte) [][]byte) {
	packets := bufio.NewScanner(from)
	packets.Split(func(b []byte, _ bool) (int, []byte, error) {
		_, _, n, err := wire.Next(b)
		if n == 0 {
			return 0, nil, err
		}
		return n, bytes.Clone(b[:n]), nil
	})
	var tenth []byte
	for messages := 0; packets.Scan(); {
		packet := packets.Bytes()
		if packet[0]&wire.TypeMask == wire.PUBLISH {
			messages++
			switch messages {
			case 10:
				tenth = packet
				continue
			case 11:
				packet = bytes.Join(fault(tenth, packet), nil)
			}
		}
		_, _ = to.Write(packet)
	}
}

func TestFaultsOfTheBrokerAreDetected(t *testing.T) {
	lose := func(_, b []byte) [][]byte { return [][]byte{b} }
	repeat := func(a, b []byte) [][]byte { return [][]byte{a, a, b} }
	swap := func(a, b []byte) [][]byte { return [][]byte{b, a} }
	damage := func(a, b []byte) [][]byte {
		a[len(a)-1]++
		return [][]byte{a, b}
	}
	for _, tc := range []struct {
		name    string
		qos     byte
		fault   func(a, b []byte) [][]byte
		counter string
		failed  string // empty if the QoS allows the fault
	}{
		{"loss at QoS 0", 0, lose, "lost", ""},
		{"loss at QoS 1", 1, lose, "lost", "messages of QoS 1 lost"},
		{"duplicate at QoS 0", 0, repeat, "dup", "1 messages of QoS 0 delivered twice"},
		{"duplicate at QoS 1", 1, repeat, "dup", ""},
		{"disorder", 1, swap, "misordered", "1 messages out of order"},
		{"damage", 0, damage, "corrupt", "1 damaged"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			cfg := config(startFaulty(t, tc.fault))
			cfg.QoS = tc.qos
			cfg.Publishers = 1
			cfg.Messages = 20
			cfg.Probe = false
			missing := tc.counter == "lost" || tc.counter == "corrupt"
			if missing {
				cfg.Drain = time.Second // the run waits this long for the message
			}
			rep, err := Pairs(t.Context(), cfg)
			require.NoError(t, err)
			require.EqualValues(t, 1, value(t, rep, tc.counter))
			if tc.failed == "" {
				require.Empty(t, rep.Failed)
			} else {
				require.Contains(t, strings.Join(rep.Failed, "\n"), tc.failed)
			}
		})
	}
}

// The relay stores nothing.
func TestMissingStateIsDetected(t *testing.T) {
	cfg := config(startRelay(t))
	cfg.Drain = 10 * time.Millisecond
	rep, err := Retained(t.Context(), cfg)
	require.NoError(t, err)
	require.Equal(t, []string{"1000 of 1000 retained messages missing"}, rep.Failed)
	rep, err = Sessions(t.Context(), cfg)
	require.NoError(t, err)
	require.Equal(t, []string{"0 of 5 sampled sessions had their message"}, rep.Failed)
}

func TestNobodyListens(t *testing.T) {
	_, err := Pairs(t.Context(), config(reserve(t)))
	require.ErrorContains(t, err, "refused")
}

func TestTracker(t *testing.T) {
	var tr tracker
	for _, step := range []struct {
		seq       uint32
		dup, late bool
	}{{0, false, false}, {1, false, false}, {1, true, false}, {5, false, false}, {3, false, true}, {3, true, false}, {200, false, false}, {6, false, true}} {
		if dup, late := tr.add(step.seq); dup != step.dup || late != step.late {
			t.Errorf("add(%d) = %v, %v", step.seq, dup, late)
		}
	}
	tr.reset()
	if dup, late := tr.add(200); dup || late {
		t.Error("reset did not forget")
	}
}

func TestMessage(t *testing.T) {
	b := newPayload(100)
	putHeader(b, 200, 1<<24-1, 1<<32-1, 1<<62)
	if phase, p, seq, ts := header(b); phase != 200 || p != 1<<24-1 || seq != 1<<32-1 ||
		ts != 1<<62 {
		t.Error(phase, p, seq, ts)
	}
	if !intact(b, 100) || intact(b, 99) || intact(b[:99], 100) {
		t.Error("length not checked")
	}
	b[99]++
	if intact(b, 100) {
		t.Error("filler not checked")
	}
}

func TestSource(t *testing.T) {
	to := netip.MustParseAddr("127.0.0.1")
	for i, want := range map[int]string{0: "127.1.0.1", 9999: "127.1.0.1", 10000: "127.1.0.2", 2_550_000: "127.1.1.0", 1 << 30: "127.2.163.111"} {
		if got := source(i, to); got.String() != want || !got.IsLoopback() {
			t.Errorf("source(%d) = %s, want %s", i, got, want)
		}
	}
	if source(0, netip.MustParseAddr("::1")).IsValid() {
		t.Error("an IPv4 source for an IPv6 target")
	}
}

func TestLargeMessagesBesideABystander(t *testing.T) {
	cfg := startBroker(t, "tcp")
	cfg.QoS, cfg.Size, cfg.Publishers, cfg.Messages = 1, 2*largeFrom, 1, 3
	cfg.Bystander, cfg.Probe = true, false
	rep := passes(t, FanOut, cfg)
	require.EqualValues(t, 15, value(t, rep, "delivered"))
	require.NotNil(t, value(t, rep, "bystander_p99_us"))
}
