package shoaltest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/storage/memory"
)

// Server is a broker on loopback ports. Create one with [New] or [Start]. Its methods may be called
// concurrently, except that only one goroutine at a time may stop or restart it.
type Server struct {
	// Timeout is how long a method waits before it fails the test. The default is 10 seconds.
	// Change it only while no method is running.
	Timeout time.Duration

	tcp, tls, ws, wss *port
	web               http.Server
	serving           sync.WaitGroup // the goroutines that accept connections
	messages          recorder
	log               *slog.Logger // the default for the broker

	options []shoal.Option // those of the caller
	store   *memory.Store  // the default storage

	mu      sync.Mutex
	running *instance // nil while the broker is stopped
	conns   map[*conn]struct{}
	closed  bool
}

// instance is the broker from one start to its shutdown.
type instance struct {
	broker    *shoal.Broker
	webSocket http.Handler
	tls       *tls.Config
}

// New starts a broker, and returns when it serves clients. It is closed when the test ends.
func New(t testing.TB, opts ...shoal.Option) *Server {
	t.Helper()
	level := slog.LevelInfo
	if _, isBenchmark := t.(*testing.B); isBenchmark { // which prints its log even if it passes
		level = slog.LevelWarn
	}
	out := &testLog{w: t.Output()}
	t.Cleanup(out.close)
	s, err := start(slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level})), opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Start is [New] for code that has no test, such as TestMain. Call [Server.Close] at the end.
// Nothing is logged unless you pass [shoal.WithLogger].
func Start(opts ...shoal.Option) (*Server, error) {
	return start(slog.New(slog.DiscardHandler), opts)
}

func start(log *slog.Logger, opts []shoal.Option) (*Server, error) {
	s := &Server{
		Timeout: 10 * time.Second, log: log, options: slices.Clone(opts), store: memory.New(),
		conns: make(map[*conn]struct{}),
	}
	err := s.listen()
	if err == nil {
		err = s.startBroker()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("shoaltest: the broker does not start: %w", err), s.Close())
	}
	return s, nil
}

func (s *Server) startBroker() error {
	given := inventory.ReadOptions(s.options)
	// The recorder is the last hook, so it sees only the messages that the others let pass.
	opts := append(slices.Clone(s.options), shoal.WithHook(&s.messages))
	if !given.Authenticator {
		opts = append(opts, shoal.WithAnonymous())
	}
	if !given.Storage {
		opts = append(opts, shoal.WithStorage(s.store))
	}
	if !given.Logger {
		opts = append(opts, shoal.WithLogger(s.log), shoal.WithConnectionLog())
	}
	config, err := serverTLS(given.TLS)
	if err != nil {
		return err
	}
	b, err := shoal.New(append(opts, shoal.WithTLSConfig(config))...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), lifecycleTimeout)
	defer cancel()
	if err := b.Start(ctx); err != nil {
		return err
	}
	if err := b.Ready(ctx); err != nil {
		return errors.Join(err, shutDown(b))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = &instance{broker: b, webSocket: b.WebSocketHandler(), tls: config}
	return nil
}

// lifecycleTimeout limits a start and a shutdown. It is not Server.Timeout, which a test may make
// very short.
const lifecycleTimeout = 30 * time.Second

func shutDown(b *shoal.Broker) error {
	ctx, cancel := context.WithTimeout(context.Background(), lifecycleTimeout)
	defer cancel()
	if err := b.Shutdown(ctx); err != nil {
		return fmt.Errorf("shoaltest: the broker has not stopped cleanly: %w", err)
	}
	return nil
}

// stopBroker shuts the broker down if it runs, and closes the connections that are left.
func (s *Server) stopBroker() error {
	s.mu.Lock()
	was := s.running
	s.running = nil
	s.mu.Unlock()
	if was == nil {
		return nil
	}
	defer s.resetAll()
	return shutDown(was.broker)
}

func (s *Server) current() *instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running
}

// Broker returns the broker, for anything that the Server has no method for. Each restart creates a
// new one. The result is nil while the broker is stopped.
func (s *Server) Broker() *shoal.Broker {
	if running := s.current(); running != nil {
		return running.broker
	}
	return nil
}

// needBroker is Broker for the methods that fail the test while the broker is stopped.
func (s *Server) needBroker(t testing.TB) *shoal.Broker {
	t.Helper()
	b := s.Broker()
	if b == nil {
		t.Fatal("shoaltest: the broker is stopped; call Restart first")
	}
	return b
}

// Stop shuts the broker down until [Server.Restart] or [Server.RestartEmpty]. The Server keeps its
// ports meanwhile, so that no other test gets them, and resets each new connection at once.
//
// The broker publishes the wills of the connected clients before it stops, also in a restart.
func (s *Server) Stop(t testing.TB) {
	t.Helper()
	if err := s.stopBroker(); err != nil {
		t.Fatal(err)
	}
}

// Restart stops the broker if it runs, and starts it again on the same ports. Persistent sessions,
// their queued messages and retained messages survive. So does [Server.Messages]. A client gets a
// QoS 1 message again if its acknowledgement had not arrived when the broker stopped.
//
// If you pass options, they replace those of [New] from now on. That is necessary for a value that
// only one broker can use, such as a store of package disk, a [shoal.WithListener], or streams.
func (s *Server) Restart(t testing.TB, opts ...shoal.Option) {
	t.Helper()
	s.Stop(t)
	s.mu.Lock()
	closed := s.closed
	s.mu.Unlock()
	if closed {
		t.Fatal("shoaltest: the Server is closed; use Stop instead of Close before a restart")
	}
	if len(opts) > 0 {
		s.options = slices.Clone(opts)
	}
	if err := s.startBroker(); err != nil {
		t.Fatalf("shoaltest: the broker does not start again: %v; if an option serves only one "+
			"broker, such as a store on the disk, pass all options anew to the restart", err)
	}
}

// RestartEmpty is [Server.Restart] for a broker that has lost its sessions and retained messages.
// If the broker has a store of your own, pass options with an empty one.
func (s *Server) RestartEmpty(t testing.TB, opts ...shoal.Option) {
	t.Helper()
	if len(opts) == 0 && inventory.ReadOptions(s.options).Storage {
		t.Fatal("shoaltest: RestartEmpty does not erase a store of your own; " +
			"pass it options with an empty store")
	}
	s.Stop(t)
	s.store = memory.New()
	s.Restart(t, opts...)
}

// Close shuts the broker down and frees the ports. It may be called more than once.
func (s *Server) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	err := s.stopBroker()
	s.closePorts()
	return err
}

// testLog writes to a test until that has ended. A later write would panic, and a hook that outlasts
// the shutdown can cause one.
type testLog struct {
	mu sync.Mutex
	w  io.Writer
}

func (l *testLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(line)
}

func (l *testLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.w = io.Discard
}
