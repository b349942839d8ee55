package monitor

import "log/slog"

// Client names the client of a Warning for the log.
func (w Warning) Client() string {
	if w.Others {
		return "(other clients)"
	}
	return w.ClientID
}

// LogRefusal returns the function for Warnings.Run that logs refused connections.
func LogRefusal(log *slog.Logger) func(Warning) {
	return func(w Warning) {
		attrs := []any{"client_id", w.Client(), "reason", w.Reason}
		if w.Repeats > 0 {
			log.Warn("more connections were refused", append(attrs, "count", w.Repeats)...)
		} else {
			log.Warn("a client was refused", append(attrs, "detail", w.Detail)...)
		}
	}
}

// LogLag returns the function for Warnings.Run that logs slow subscribers.
func LogLag(log *slog.Logger) func(Warning) {
	return func(w Warning) {
		log.Warn("publishers no longer wait for a slow subscriber",
			"client_id", w.Client(), "messages", max(1, w.Repeats),
			"setting", "Limits.WhenFull (limits.when-full)")
	}
}
