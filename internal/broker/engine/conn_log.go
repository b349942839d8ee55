package engine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"syscall"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/packets"
)

// tlsError is the error of a TLS handshake.
type tlsError struct{ error }

func (e tlsError) Unwrap() error { return e.error }

// failure returns the kind of fault by which the connection ends, or "" if it is none.
func (c *Conn) failure(end *connEnd) string {
	_, malformed := errors.AsType[*packets.Error](end.err)
	_, inTLS := errors.AsType[tlsError](end.err)
	switch {
	case end.err == nil || c.local != nil || !c.established && c.closing.Load() != nil:
	case inTLS:
		if listen.HandshakeFailed(c.nc, end.err) {
			return listen.TLSHandshake
		}
	case malformed, errors.Is(end.err, listen.ErrFrame):
		return metrics.FailedProtocolError
	case !c.established:
		if errors.Is(end.err, os.ErrDeadlineExceeded) {
			return metrics.FailedConnectTimeout
		}
	case end.code == packets.KeepAliveTimeout, errors.Is(end.err, syscall.ETIMEDOUT):
		return metrics.FailedKeepAlive
	case end.reason == reasonWriteTimeout:
		return metrics.FailedWriteTimeout
	case end.code == packets.SessionTakenOver:
		return metrics.FailedTakenOver
	}
	return ""
}

// HandshakeFailed is a listen.FailureFunc.
func (b *Broker) HandshakeFailed(step, remote string, err error) {
	b.countFailure(b.handshakeWarnings, step, remote, "", err.Error())
}

func (b *Broker) countFailure(in *monitor.Warnings, reason, remote, clientID, detail string) {
	b.counters.CountFailed(reason)
	in.AddFailure(reason, remote, clientID, detail)
}

func (b *Broker) logFailures(w monitor.Warning) { monitor.LogFailure(b.log, w) }

// logLevel returns the level of the lines for each connect and disconnect, and whether they are
// logged.
func (c *Conn) logLevel() (slog.Level, bool) {
	level := slog.LevelDebug
	if c.b.cfg.ConnectionLog && c.local == nil {
		level = slog.LevelInfo
	}
	return level, c.b.log.Enabled(context.Background(), level)
}

func (c *Conn) logConnected(p *packets.Connect, present bool) {
	if level, on := c.logLevel(); on {
		c.b.log.Log(context.Background(), level, "client connected", "client_id", c.clientID,
			"remote", fmt.Sprint(c.remote), "listener", *c.listener,
			"user", p.UserName.Value,
			"version", p.ProtocolVersion, "keep_alive", p.KeepAlive, "clean_start", p.CleanStart,
			"session_present", present)
	}
}

func (c *Conn) logEnd(end *connEnd) {
	if reason := c.failure(end); reason != "" {
		in := c.b.handshakeWarnings
		if c.established {
			in = c.b.endWarnings
		}
		detail := end.reason
		if detail == "" {
			detail = end.err.Error()
		}
		c.b.countFailure(in, reason, fmt.Sprint(c.remote), c.clientID, detail)
	}
	switch level, on := c.logLevel(); {
	case on && c.established:
		c.b.log.Log(context.Background(), level, "client disconnected", "client_id", c.clientID,
			"remote", fmt.Sprint(c.remote), "code", end.code.String(), "reason", end.String())
	case on && end.err != nil && !errors.Is(end.err, io.EOF):
		c.b.log.Log(context.Background(), level, "connection ended before it was accepted",
			"remote", fmt.Sprint(c.remote), "error", end.err)
	}
}

// warnRefused counts a refused CONNECT for the log, unless it is malformed or the client is only
// sent to another node. Of the error it logs the Reason String, which is meant for the client and
// so has no secret.
func (c *Conn) warnRefused(code packets.ReasonCode, err error) {
	if _, malformed := errors.AsType[*packets.Error](err); malformed ||
		code == packets.UseAnotherServer || code == packets.ServerMoved ||
		code == packets.ServerShuttingDown {
		return
	}
	if c.local != nil && errors.Is(err, ErrSuperseded) {
		return // the nodes compete for the session of a bridge, and those that lose stand by
	}
	c.b.refusalWarnings.Add(code.String(), c.clientID, c.refusalDetail(err))
}

// refusalDetail returns the client's address, why it was refused, and the remedy if there is one.
func (c *Conn) refusalDetail(err error) string {
	detail := fmt.Sprint(c.remote)
	if reason := errs.ReasonStringOf(err); reason != "" {
		detail += ": " + reason
	}
	if failure, ok := errors.AsType[*access.CheckFailure](err); ok {
		detail += "; the Authenticator fails: " + failure.Text()
	}
	if outside, ok := errors.AsType[*ipnet.OutsideError](err); ok {
		detail += "; in fact, " + outside.Error()
	}
	switch remains, ok := errors.AsType[*creatorRemains](err); {
	case ok:
		detail += "; " + remains.remedy
	case errors.Is(err, ErrOtherPrincipal):
		detail += "; use another ClientID, or delete the session"
	case errors.Is(err, limits.ErrNoMemory):
		detail += "; see " + metrics.MemorySetting
	case errors.Is(err, limits.ErrNoFiles):
		detail += "; " + limits.FileLimitRemedy()
	}
	return detail
}
