// Package logbridge writes the log of other libraries to log/slog.
package logbridge

import (
	"log"
	"log/slog"

	"github.com/hashicorp/go-hclog"
)

// HC returns a hclog.Logger that writes everything to l at Debug. A warning of a library, for
// example about a failed heartbeat, is only a detail of an event that the cluster logs itself.
func HC(l *slog.Logger) hclog.Logger {
	return hclog.FromStandardLogger(Std(l), &hclog.LoggerOptions{Level: hclog.Debug})
}

// Std returns a log.Logger that writes to l at Debug.
func Std(l *slog.Logger) *log.Logger { return slog.NewLogLogger(l.Handler(), slog.LevelDebug) }
