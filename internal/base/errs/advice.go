package errs

import "strings"

// Advice is what an operator should do about a fault. The log, the status and /readyz
// show the same text, and /livez fails only if that text asks for a restart.

// A text contains one of these if the process cannot recover by itself, and a new one can.
const (
	RestartNode   = "; restart the node"
	RestartBroker = "; restart the broker"
)

// NeedsRestart reports whether the reason why a broker is not ready asks for a restart.
func NeedsRestart(reason string) bool {
	return strings.Contains(reason, RestartNode) || strings.Contains(reason, RestartBroker)
}

// AdviceError is the error of a store with advice.
type AdviceError struct {
	Err error
	// Text says what is wrong and what to do. It has no path, because everybody can read /readyz.
	Text string
}

func (e *AdviceError) Error() string { return e.Err.Error() + "; " + e.Text }

func (e *AdviceError) Unwrap() error { return e.Err }
