package proxyproto_test

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	transport "github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/listen/proxyproto"
)

// logText collects the lines of a logger.
type logText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logText) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// A wrong header is logged and counted, below TLS and WebSocket too. A health check is not.
func TestWrongHeaderIsLogged(t *testing.T) {
	for _, scheme := range []string{"tcp", "tls", "ws", "wss"} {
		t.Run(scheme, func(t *testing.T) {
			inner, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			proxied, err := proxyproto.New(inner, []string{"127.0.0.1"})
			require.NoError(t, err)
			endpoint, err := transport.Parse(scheme + "://127.0.0.1:0")
			require.NoError(t, err)
			l := endpoint.Over(proxied, new(tls.Config))
			log := new(logText)
			b, err := shoal.New(shoal.WithAnonymous(), shoal.WithListener(l),
				shoal.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))

			healthCheck := send(t, l, "")
			require.NoError(t, healthCheck.(*net.TCPConn).CloseWrite())
			withoutHeader := send(t, l, "\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00")
			malformed := send(t, l, "PROXY TCP4 nonsense\r\n")
			for _, c := range []net.Conn{healthCheck, withoutHeader, malformed} {
				_, _ = io.Copy(io.Discard, c) // until the listener has closed it
			}
			require.NoError(t, b.Shutdown(context.Background()))

			require.EqualValues(t, 2, b.Metrics().ConnectionsFailed["protocol_error"])
			require.Regexp(t, `a connection failed.*remote=127.0.0.1 .*no valid PROXY header`, log.text.String())
		})
	}
}
