package network

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/setting"
)

// recordHandshake is the first byte of a TLS connection. Those of raft and gRPC are letters.
const recordHandshake = 0x16

var (
	errOtherSecret = errors.New("it has another secret")
	errPlainText   = errors.New("it sends plain text")
)

// Keyring is the Handshaker for secrets. Its methods may be called concurrently.
type Keyring struct {
	keys    atomic.Pointer[Keys]
	log     atomic.Pointer[slog.Logger]
	refused warnLimiter

	mu    sync.Mutex
	conns map[*keyedConn]tls.ConnectionState // those that are open
}

// NewKeyring returns a Keyring.
func NewKeyring(keys *Keys, log *slog.Logger) *Keyring {
	r := &Keyring{conns: make(map[*keyedConn]tls.ConnectionState)}
	r.keys.Store(keys)
	r.log.Store(log)
	return r
}

// SetLogger replaces the logger.
func (r *Keyring) SetLogger(log *slog.Logger) { r.log.Store(log) }

// Keys returns the current keys.
func (r *Keyring) Keys() *Keys { return r.keys.Load() }

// Set replaces the keys. It closes the connections whose other side has shown a secret that is now
// gone, because that side may be the reason for the change. Nodes connect again at once.
func (r *Keyring) Set(keys *Keys) {
	var stale []*keyedConn
	r.mu.Lock()
	r.keys.Store(keys)
	for c, state := range r.conns {
		if !keys.accept(state) {
			stale = append(stale, c)
		}
	}
	r.mu.Unlock()
	for _, c := range stale {
		_ = c.Close()
	}
}

// Refused logs, but not often, that another node and this one have no secret in common.
func (r *Keyring) Refused(detail string) {
	log := r.log.Load()
	log.Log(context.Background(), r.refused.level(), "another node has a different secret, or none",
		"remedy", setting.Sprintf(log, Remedy),
		"fingerprints", r.Keys().Fingerprints, "detail", detail)
}

// Remedy is the advice for nodes with different secrets. They may be meant for two clusters, such
// as production and staging, which the same secret would merge.
const Remedy = "give all nodes the same {Secrets} only if they are one cluster; otherwise give " +
	"each cluster its own addresses, and in a shared store its own {WithPrefix}"

// HasRefused reports whether Refused was called in the last seconds.
func (r *Keyring) HasRefused() bool {
	last := r.refused.last.Load()
	return last != 0 && time.Now().UnixNano()-last < int64(2*warnInterval)
}

// config returns the configuration for one connection, in either direction.
func (r *Keyring) config() *tls.Config {
	keys := r.Keys()
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{keys.certificate},
		ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true,
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection checks the key instead of a chain
		VerifyConnection: func(state tls.ConnectionState) error {
			if !keys.accept(state) {
				return errOtherSecret
			}
			return nil
		},
	}
}

// Client implements Handshaker.
func (r *Keyring) Client(ctx context.Context, raw net.Conn) (net.Conn, error) {
	if r.Keys().SendsPlain {
		return raw, nil
	}
	c := &keyedConn{Conn: raw, ring: r}
	return r.handshake(ctx, c, tls.Client(c, r.config()))
}

// Server implements Handshaker.
func (r *Keyring) Server(ctx context.Context, raw net.Conn) (net.Conn, error) {
	first := make([]byte, 1)
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	_, err := io.ReadFull(raw, first)
	if !stop() || err != nil { // such as a check whether the port is open
		return nil, errors.Join(err, ctx.Err())
	}
	c := &keyedConn{Conn: raw, ring: r, unread: first}
	switch {
	case first[0] == recordHandshake:
		return r.handshake(ctx, c, tls.Server(c, r.config()))
	case r.Keys().AcceptsPlain:
		return c, nil
	}
	if isPlainNode(ctx, c) {
		r.Refused(raw.RemoteAddr().String() + ": " + errPlainText.Error())
	}
	return nil, errPlainText
}

// isPlainNode reports whether a connection starts like one of gRPC or of raft, and not like a
// health check or a client at the wrong port.
func isPlainNode(ctx context.Context, c net.Conn) bool {
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	start := make([]byte, 5)
	_, _ = io.ReadFull(c, start) // after an error, start is neither
	return string(start) == "PRI *" || string(start) == "SHOAL"
}

// isWrongSecret reports whether a handshake has failed because the other side is a node with
// another secret, or with none. Such a node answers with the SETTINGS frame of HTTP/2.
func isWrongSecret(err error) bool {
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		const settings = 4
		return e.RecordHeader[0] == 0 && e.RecordHeader[3] == settings
	}
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		return alert.Err.Error() == "tls: bad certificate"
	}
	return errors.Is(err, errOtherSecret)
}

// handshake runs the handshake of conn, which is over c, and remembers c for Set.
func (r *Keyring) handshake(ctx context.Context, c *keyedConn, conn *tls.Conn) (net.Conn, error) {
	if err := conn.HandshakeContext(ctx); err != nil {
		if isWrongSecret(err) {
			r.Refused(c.RemoteAddr().String() + ": " + err.Error())
		}
		return nil, err
	}
	state := conn.ConnectionState()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.Keys().accept(state) { // Set was called during the handshake
		return nil, errOtherSecret
	}
	r.conns[c] = state
	return conn, nil
}

// keyedConn is a connection below TLS that a Keyring knows until it is closed.
type keyedConn struct {
	net.Conn
	ring   *Keyring
	unread []byte // what Server has looked at
}

func (c *keyedConn) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

func (c *keyedConn) Close() error {
	c.ring.mu.Lock()
	delete(c.ring.conns, c)
	c.ring.mu.Unlock()
	return c.Conn.Close()
}
