package shoaltest

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"
)

// The Server owns its sockets, and passes each connection to the broker that is running. So no other
// program can take a port during a restart, and Drop can cut a connection below MQTT.

// Addr returns the address for MQTT over TCP, such as "127.0.0.1:40123".
func (s *Server) Addr() string { return s.tcp.Addr().String() }

// URL returns the URL for MQTT over TCP, such as "tcp://127.0.0.1:40123".
func (s *Server) URL() string { return "tcp://" + s.Addr() }

// TLSURL returns the URL for MQTT over TLS, such as "tls://127.0.0.1:40124". The client needs
// [Server.TLSConfig].
func (s *Server) TLSURL() string { return "tls://" + s.tls.Addr().String() }

// WebSocketURL returns the URL for MQTT over WebSocket, such as "ws://127.0.0.1:40125/mqtt".
func (s *Server) WebSocketURL() string { return "ws://" + s.ws.Addr().String() + "/mqtt" }

// SecureWebSocketURL is [Server.WebSocketURL] with TLS. The client needs [Server.TLSConfig].
func (s *Server) SecureWebSocketURL() string { return "wss://" + s.wss.Addr().String() + "/mqtt" }

// listen opens the ports, and starts the goroutines that accept connections.
func (s *Server) listen() error {
	for _, p := range []**port{&s.tcp, &s.tls, &s.ws, &s.wss} {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			return err
		}
		*p = &port{TCPListener: l, server: s}
	}
	s.tls.secure = true
	s.wss.secure = true
	s.web.Handler = http.HandlerFunc(s.serveWebSocket)
	s.web.ReadHeaderTimeout = time.Minute
	s.web.ErrorLog = slog.NewLogLogger(s.log.Handler(), slog.LevelWarn)
	s.serving.Go(func() { s.serveMQTT(s.tcp) })
	s.serving.Go(func() { s.serveMQTT(s.tls) })
	s.serving.Go(func() { _ = s.web.Serve(s.ws) }) // until closePorts
	s.serving.Go(func() { _ = s.web.Serve(s.wss) })
	return nil
}

func (s *Server) serveMQTT(p *port) {
	for {
		c, err := p.Accept()
		if err != nil {
			return
		}
		if b := s.Broker(); b != nil {
			_ = b.ServeConn(c) // it closes the connection if it is shutting down
		} else {
			_ = c.Close()
		}
	}
}

func (s *Server) serveWebSocket(w http.ResponseWriter, r *http.Request) {
	if running := s.current(); running != nil {
		running.webSocket.ServeHTTP(w, r)
	} else {
		http.Error(w, "the broker is stopped", http.StatusServiceUnavailable)
	}
}

func (s *Server) closePorts() {
	_ = s.web.Close()
	for _, p := range []*port{s.tcp, s.tls, s.ws, s.wss} {
		if p != nil {
			_ = p.Close() // it may be closed already
		}
	}
	s.serving.Wait()
}

// port is a listener whose connections the Server knows.
type port struct {
	*net.TCPListener
	server *Server
	secure bool
}

// Accept returns the next connection that arrives while the broker runs, and resets the others. It
// fails only when the port is closed.
func (p *port) Accept() (net.Conn, error) {
	for {
		socket, err := p.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		if err != nil { // for example, the process has too many open files
			p.server.log.Warn("cannot accept a connection", "error", err)
			time.Sleep(100 * time.Millisecond)
			continue
		}
		c := &conn{TCPConn: socket, server: p.server}
		switch running := p.server.admit(c); {
		case running == nil:
			c.reset()
		case p.secure:
			return tls.Server(c, running.tls), nil
		default:
			return c, nil
		}
	}
}

// admit records a connection, and returns the broker for it. It returns nil if none is running.
func (s *Server) admit(c *conn) *instance {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running != nil {
		s.conns[c] = struct{}{}
	}
	return s.running
}

func (s *Server) openConns() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.conns))
}

func (s *Server) resetAll() {
	for _, c := range s.openConns() {
		c.reset()
	}
}

// conn is a connection to one of the Server's ports.
type conn struct {
	*net.TCPConn
	server *Server
}

func (c *conn) Close() error {
	c.server.mu.Lock()
	delete(c.server.conns, c)
	c.server.mu.Unlock()
	return c.TCPConn.Close()
}

// reset ends the connection as a network failure does. It may be closed already.
func (c *conn) reset() {
	_ = c.SetLinger(0)
	_ = c.Close()
}
