package webhook_test

import (
	"crypto/tls"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/webhook"
)

func TestPlainRequestsToAPortWithTLS(t *testing.T) {
	t.Parallel()
	var conns atomic.Int32
	server := httptest.NewUnstartedServer(nil)
	server.TLS = &tls.Config{MinVersion: tls.VersionTLS12}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			conns.Add(1)
		}
	}
	server.StartTLS()
	defer server.Close()
	lines := make(warnings, 100)
	b := bridgetest.Start(t, webhook.New(webhook.Config{
		URL:     strings.Replace(server.URL, "https", "http", 1) + "/hook/Sesame?key=Sesame",
		Filters: []string{"a"}, RetryFirst: time.Millisecond,
	}), shoal.WithLogger(slog.New(slog.NewTextHandler(lines, &slog.HandlerOptions{
		Level: slog.LevelWarn,
	}))))
	require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "a", QoS: 1}))
	bridgetest.Eventually(t, "the bridge retries", func() bool { return conns.Load() > 1 })
	require.Equal(t, 1, b.Bridges()[0].DeadLetters)
	require.Zero(t, b.Metrics().Dropped[shoal.DropRefused])
	var all string
	for len(lines) > 0 {
		all += <-lines
	}
	require.Contains(t, all, "HTTP request to an HTTPS server")
	require.NotContains(t, all, "Sesame")
}

// warnings receives the lines of a log.
type warnings chan string

func (w warnings) Write(p []byte) (int, error) {
	select {
	case w <- string(p):
	default:
	}
	return len(p), nil
}
