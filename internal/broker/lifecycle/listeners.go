package lifecycle

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"syscall"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/internal/transport/poll"
)

// ListenersConfig is what Listeners need of their broker.
type ListenersConfig struct {
	Endpoints []Endpoint
	Foreign   []net.Listener // those that the program has made
	Files     limits.FileReserve
	MaxConns  int // of the whole broker, or 0
	Stage     *Stage
	Log       *slog.Logger
	Go        func(func()) // starts a goroutine for which Shutdown waits
	// Serve gets each connection, and must not block. If foreign is set, methods of nc may.
	Serve           func(nc net.Conn, listener string, foreign bool)
	HandshakeFailed listen.FailureFunc
}

// Listeners has the listeners of a broker, and decides whether it takes new connections.
//
// A listener is bound when it is added, and accepts from Accept on. A drain refuses new connections
// and closes the listeners, which stay in the list so that Undrain can open them again. Only one
// goroutine at a time adds listeners, or closes or opens them for a drain. Listeners knows nothing
// of a connection after ListenersConfig.Serve has got it. Its methods may be called concurrently.
type Listeners struct {
	cfg  ListenersConfig
	done <-chan struct{}
	// switching has a value while listeners are added, or closed or opened for a drain.
	switching chan struct{}

	mu        sync.Mutex
	list      []*listener                           // only grows in place; other changes replace it
	drains    map[*context.CancelCauseFunc]struct{} // those that are under way
	closing   bool                                  // the broker is drained, or shuts down
	accepting bool                                  // Accept has been called
	poller    *poll.Poller                          // nil until a listener needs it
}

// NewListeners returns Listeners that have bound nothing yet.
func NewListeners(cfg ListenersConfig) *Listeners {
	return &Listeners{
		cfg: cfg, switching: make(chan struct{}, 1),
		drains: make(map[*context.CancelCauseFunc]struct{}),
	}
}

// all returns the listeners, also closed ones. Nobody changes the slice.
func (s *Listeners) all() []*listener {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.list
}

// Endpoint is an address to listen on.
type Endpoint struct {
	listen.Endpoint
	TLSConfig *tls.Config // may be nil unless the endpoint uses TLS
}

// Bind binds the listeners of the ListenersConfig. It is a step of the broker's start. The pauses
// after errors of Accept end with life.
func (s *Listeners) Bind(ctx, life context.Context) error {
	s.done = life.Done()
	for _, e := range s.cfg.Endpoints {
		if _, err := s.bind(ctx, e); err != nil {
			return err
		}
	}
	for _, l := range s.cfg.Foreign {
		if err := s.Add(l); err != nil {
			return err
		}
	}
	return nil
}

// Listen adds a listener while the broker runs, and returns its address.
func (s *Listeners) Listen(ctx context.Context, e Endpoint) (net.Addr, error) {
	if err := s.cfg.Stage.AwaitRunning(ctx); err != nil {
		return nil, err
	}
	l, err := s.bind(ctx, e)
	if err != nil {
		return nil, err
	}
	return l.Addr(), nil
}

func (s *Listeners) bind(ctx context.Context, e Endpoint) (net.Listener, error) {
	e.Wrap = func(l net.Listener) net.Listener { return s.cfg.Files.Listener(s.polled(l)) }
	l, err := e.Listen(ctx, e.TLSConfig)
	if errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("%w; stop the program that uses it, or choose another port", err)
	}
	if err != nil {
		return nil, fmt.Errorf("shoal: WithListen %q: %w", e.URL, err)
	}
	bound := e.BoundTo(l.Addr())
	m := listen.Managed{Listener: l, URL: e.URL, Reopen: func(ctx context.Context,
	) (net.Listener, error) {
		return bound.Listen(ctx, e.TLSConfig)
	}}
	if e.TLS {
		m.TLS = e.TLSConfig
	}
	return l, s.add(&listener{Managed: m, name: e.URL})
}

// Add accepts connections from a listener of the application. It closes l if it fails.
func (s *Listeners) Add(l net.Listener) error {
	m := listen.Managed{Listener: l}
	if known, ok := l.(*listen.Managed); ok {
		m = *known
	}
	return s.add(&listener{Managed: m, name: l.Addr().String(), foreign: true})
}

func (s *Listeners) reportHandshakes(l *listener) {
	if r, ok := l.Listener.(listen.Reporter); ok {
		r.ReportFailures(s.cfg.HandshakeFailed)
	}
}

// add adds a listener, and starts to accept connections if the broker already does.
func (s *Listeners) add(l *listener) error {
	s.reportHandshakes(l)
	s.switching <- struct{}{}
	defer func() { <-s.switching }()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.cfg.Stage.startingOrRunning(); err != nil {
		return errors.Join(err, l.Close())
	}
	if len(s.list) == 0 {
		s.warnOfFileLimit()
	}
	s.list = append(s.list, l)
	if s.closing && l.Reopen != nil {
		return l.close() // until Undrain
	}
	if s.accepting {
		s.acceptFrom(l)
	}
	return nil
}

func (s *Listeners) warnOfFileLimit() {
	if limit, forClients, low := s.cfg.Files.Check(s.cfg.MaxConns); low {
		s.cfg.Log.Warn("the limit of open files is low, so only few clients can connect",
			"limit", limit, "clients_at_most", forClients, "remedy", limits.FileLimitRemedy())
	}
}

// Remove closes the listener with an address. Its connections stay open.
func (s *Listeners) Remove(addr net.Addr) error {
	s.mu.Lock()
	i := slices.IndexFunc(s.list, func(l *listener) bool {
		return l.Addr().Network() == addr.Network() && l.Addr().String() == addr.String()
	})
	if i < 0 {
		s.mu.Unlock()
		return errs.Invalidf("shoal: CloseListener: the broker does not listen on %s", addr)
	}
	l := s.list[i]
	s.list = slices.Concat(s.list[:i], s.list[i+1:])
	s.mu.Unlock()
	s.cfg.Log.Info("listener closed", "address", addr.String(), "listener", l.name)
	return l.close()
}

// Failure returns an error if a listener accepts no connections. A failure that is not
// repeated has ended: Accept blocks again, and an unready node gets no connection to prove it.
func (s *Listeners) Failure() error {
	for _, l := range s.all() {
		if l.failing() {
			return fmt.Errorf("shoal: the listener %s accepts no connections: %w", l.name,
				l.failure.Load().err)
		}
	}
	return nil
}

// Names returns the names of the listeners.
func (s *Listeners) Names() (names []string) {
	for _, l := range s.all() {
		names = append(names, l.name)
	}
	return names
}

// Each calls fn for each listener, with whether it accepts connections.
func (s *Listeners) Each(fn func(l listen.Managed, accepting bool)) {
	s.mu.Lock()
	listeners, closing := s.list, s.closing
	s.mu.Unlock()
	for _, l := range listeners {
		fn(l.Managed, !closing && !l.failing())
	}
}

// Addrs returns the addresses of the listeners, in the order in which they were added.
func (s *Listeners) Addrs() []net.Addr {
	listeners := s.all()
	addrs := make([]net.Addr, len(listeners))
	for i, l := range listeners {
		addrs[i] = l.Addr()
	}
	return addrs
}

// Addresses returns the addresses of the listeners by their names, also of closed ones.
func (s *Listeners) Addresses() map[string]string {
	listeners := s.all()
	addresses := make(map[string]string, len(listeners))
	for _, l := range listeners {
		addresses[l.name] = l.Addr().String()
	}
	return addresses
}
