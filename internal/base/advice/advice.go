// Package advice carries what an operator should do about a fault. The log, the status and /readyz
// show the same text, and /livez fails only if that text asks for a restart.
package advice

import "strings"

// A text contains one of these if the process cannot recover by itself, and a new one can.
const (
	RestartNode   = "; restart the node"
	RestartBroker = "; restart the broker"
)

// NeedsRestart reports whether the reason why a broker is not ready asks for a restart.
func NeedsRestart(reason string) bool {
	return strings.Contains(reason, RestartNode) || strings.Contains(reason, RestartBroker)
}

// Error is the error of a store with advice.
type Error struct {
	Err error
	// Text says what is wrong and what to do. It has no path, because everybody can read /readyz.
	Text string
}

func (e *Error) Error() string { return e.Err.Error() + "; " + e.Text }

func (e *Error) Unwrap() error { return e.Err }
