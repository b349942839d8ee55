package mqtt

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
)

// scheme is a way to reach the other broker.
type scheme struct {
	port               string // the default
	isTLS, isWebSocket bool
}

var schemes = map[string]scheme{
	"mqtt": {port: "1883"}, "tcp": {port: "1883"},
	"mqtts": {port: "8883", isTLS: true}, "tls": {port: "8883", isTLS: true},
	"ssl": {port: "8883", isTLS: true},
	"ws":  {port: "80", isWebSocket: true},
	"wss": {port: "443", isTLS: true, isWebSocket: true},
}

// endpoint is one of Config.Addresses.
type endpoint struct {
	scheme
	url      *url.URL
	hostPort string
}

func parseAddress(text string) (endpoint, error) {
	u, err := url.Parse(text)
	if err != nil { // it quotes the address, which may contain a password
		return endpoint{}, errors.New("write it as mqtt://host:port")
	}
	s, ok := schemes[u.Scheme]
	if !ok {
		return endpoint{}, fmt.Errorf("the scheme is %q; use mqtt://, mqtts://, ws:// or wss://", u.Scheme)
	}
	if u.Hostname() == "" {
		return endpoint{}, errors.New("there is no host")
	}
	if s.isWebSocket && u.Path == "" {
		u.Path = "/mqtt"
	}
	return endpoint{s, u, net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), s.port))}, nil
}

// dial opens a connection with all layers below MQTT.
func (b *Bridge) dial(ctx context.Context, address string) (_ net.Conn, err error) {
	defer guard.AsError(&err)
	ctx, cancel := context.WithTimeout(ctx, b.cfg.ConnectTimeout)
	defer cancel()
	if b.cfg.Dial != nil {
		return b.cfg.Dial(ctx, address)
	}
	e, err := parseAddress(address)
	if err != nil {
		return nil, err
	}
	nc, err := dialTCP(ctx, e, b.cfg.Proxy)
	if err == nil && e.isTLS {
		cfg := b.cfg.tlsFor(e.url.Hostname()).Clone()
		cfg.ServerName = cmp.Or(cfg.ServerName, e.url.Hostname())
		nc, err = addLayer(ctx, nc, startTLS(ctx, cfg))
	}
	if err == nil && e.isWebSocket {
		nc, err = addLayer(ctx, nc, startWebSocket(e.url))
	}
	return nc, err
}

// layer runs a handshake on a connection, and returns the connection above it.
type layer func(net.Conn) (net.Conn, error)

// addLayer runs the handshake of a layer until ctx ends. After an error, nc is closed.
func addLayer(ctx context.Context, nc net.Conn, start layer) (net.Conn, error) {
	// It fails only if the connection is closed.
	stop := context.AfterFunc(ctx, func() { _ = nc.SetDeadline(time.Unix(1, 0)) })
	above, err := start(nc)
	if !stop() {
		err = ctx.Err()
	}
	if err != nil {
		_ = nc.Close() // the first error counts
		return nil, err
	}
	return above, nil
}

func startTLS(ctx context.Context, cfg *tls.Config) layer {
	return func(nc net.Conn) (net.Conn, error) {
		secure := tls.Client(nc, cfg)
		return secure, secure.HandshakeContext(ctx)
	}
}
