package monitor

import (
	"log/slog"
	"net"
	"strings"
	"unicode"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

// Connections that end by a fault are counted, and logged in sums for each host and ClientID. So
// two devices with the same ClientID both appear with their addresses, on whichever nodes.

// failureHints says, for an operator, what to look at.
var failureHints = map[string]string{
	metrics.FailedConnectTimeout: "Limits.ConnectTimeout (limits.connect-timeout)",
	metrics.FailedWriteTimeout:   "Limits.WriteTimeout (limits.write-timeout)",
	metrics.FailedTakenOver:      "if this repeats, two devices have the same ClientID",
}

// AddFailure counts a connection that has failed, by its host and its ClientID.
func (c *Warnings) AddFailure(reason, remote, clientID, detail string) {
	if host, _, err := net.SplitHostPort(remote); err == nil {
		remote = host
	}
	key := remote + "\x00" + clientID + "\x00"
	if reason == listen.TLSHandshake {
		// Devices behind one address may fail for different causes. Digits are ports and times.
		key += strings.Map(func(r rune) rune {
			if unicode.IsDigit(r) {
				return -1
			}
			return r
		}, detail)
	}
	c.Add(reason, key, detail)
}

// LogFailure logs a Warning about events of AddFailure.
func LogFailure(log *slog.Logger, w Warning) {
	host, clientID, _ := strings.Cut(w.ClientID, "\x00")
	clientID, _, _ = strings.Cut(clientID, "\x00")
	var attrs []any
	if w.Others {
		host = "(other clients)"
	} else if clientID != "" {
		attrs = append(attrs, "client_id", clientID)
	}
	attrs = append(attrs, "remote", host, "reason", w.Reason)
	var hint []any
	if text := failureHints[w.Reason]; text != "" {
		hint = []any{"hint", text}
	}
	if w.Repeats > 0 {
		log.Warn("more connections failed", append(append(attrs, "count", w.Repeats), hint...)...)
	} else {
		log.Warn("a connection failed", append(append(attrs, "detail", w.Detail), hint...)...)
	}
}
