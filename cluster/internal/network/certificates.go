package network

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"github.com/shoalmq/shoal/internal/base/guard"
)

// Certificates is the Handshaker for certificates that an authority has signed.
type Certificates struct {
	client, server   *tls.Config
	log              *slog.Logger
	dialled, arrived warnLimiter
}

// NewCertificates returns a Certificates. A caller must show a certificate for the name of the
// nodes that is signed by the same authorities. A client certificate of the same authorities is not
// sufficient.
func NewCertificates(cfg *tls.Config, log *slog.Logger) *Certificates {
	server := cfg.Clone()
	server.ClientAuth = tls.RequireAndVerifyClientCert
	server.ClientCAs = cmp.Or(server.ClientCAs, cfg.RootCAs)
	also := cfg.VerifyConnection
	server.VerifyConnection = func(state tls.ConnectionState) error {
		if err := state.PeerCertificates[0].VerifyHostname(cfg.ServerName); err != nil {
			return fmt.Errorf("the certificate is not one of a node: %w", err)
		}
		if also != nil {
			return also(state)
		}
		return nil
	}
	return &Certificates{client: cfg, server: server, log: log}
}

// Client implements Handshaker.
func (c *Certificates) Client(ctx context.Context, raw net.Conn) (net.Conn, error) {
	conn := tls.Client(raw, c.client)
	err := guardedHandshake(ctx, conn)
	if err != nil {
		c.log.Log(ctx, c.dialled.level(),
			"a node that does not show a valid certificate is not talked to",
			"address", raw.RemoteAddr().String(), "error", err)
	}
	return conn, err
}

// Server implements Handshaker.
func (c *Certificates) Server(ctx context.Context, raw net.Conn) (net.Conn, error) {
	conn := tls.Server(raw, c.server)
	err := guardedHandshake(ctx, conn)
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		c.log.Log(ctx, c.arrived.level(),
			"a node that does not show a valid certificate was refused",
			"address", raw.RemoteAddr().String(), "error", err)
	}
	return conn, err
}

// guardedHandshake returns an error if a callback in the program's tls.Config panics.
func guardedHandshake(ctx context.Context, conn *tls.Conn) (err error) {
	defer guard.AsError(&err)
	return conn.HandshakeContext(ctx)
}
