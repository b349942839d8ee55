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

// A server that answers 400 to everything does not refuse the messages. They wait, and arrive when
// the server is repaired.
func TestServerThatRefusesEverything(t *testing.T) {
	t.Parallel()
	var repaired atomic.Bool
	s := newServer(t, func(*request) int {
		if repaired.Load() {
			return http.StatusOK
		}
		return http.StatusBadRequest
	})
	b := start(t, s, nil)
	publish(t, b, "0", "1", "2")
	dropped := func() uint64 { return b.Metrics().Dropped[shoal.DropRefused] }
	bridgetest.Eventually(t, "the bridge retries", func() bool {
		return len(s.had()) > 8 || dropped() > 0
	})
	require.Zero(t, dropped())
	repaired.Store(true)
	arrive(t, s, "0", "1", "2")
}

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
	dropped := func() uint64 { return b.Metrics().Dropped[shoal.DropRefused] }
	bridgetest.Eventually(t, "the bridge retries", func() bool {
		return conns.Load() > 4 || dropped() > 0
	})
	require.Zero(t, dropped())
	var all string
	for len(lines) > 0 {
		all += <-lines
	}
	require.Contains(t, all, "the webhook's server does not accept requests")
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
