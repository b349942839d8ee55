package metrics

// LimitStatus describes the limits that many clients share, as one node sees them.
type LimitStatus struct {
	// Warnings has the limits that are nearly reached, and Problems those at which messages are
	// lost or all publishers refused. Both are in plain English.
	Warnings, Problems []string
	// Used has the highest part in use for each kind of limit; 1 is all of it.
	Used map[string]float64
	// Lost counts the acknowledged messages that were dropped, for each kind of limit.
	Lost map[string]uint64
}
