package listen

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
)

// The steps at which a connection can fail before it carries MQTT.
const (
	TLSHandshake     = "tls_handshake"
	WebSocketUpgrade = "websocket_upgrade"
)

// FailureFunc is told of a connection that has failed at one of these steps. It must not block.
type FailureFunc = func(step, remote string, err error)

// Reporter is a listener that does handshakes before Accept returns a connection.
type Reporter interface {
	// ReportFailures sets the function that is told of those that fail.
	ReportFailures(f FailureFunc)
}

// reportFailures passes f on to l, if that is a Reporter.
func reportFailures(l net.Listener, f FailureFunc) {
	if r, ok := l.(Reporter); ok {
		r.ReportFailures(f)
	}
}

// HandshakeFailed reports whether the error of a TLS handshake is worth a report. It is not if the
// peer has left without a ClientHello, as the health checks of load balancers do.
func HandshakeFailed(nc net.Conn, err error) bool {
	if t, ok := nc.(interface{ ConnectionState() tls.ConnectionState }); ok &&
		t.ConnectionState().Version != 0 {
		return true
	}
	op, isOp := errors.AsType[*net.OpError](err)
	return !errors.Is(err, io.EOF) && !errors.Is(err, context.DeadlineExceeded) &&
		(!isOp || op.Op != "read")
}
