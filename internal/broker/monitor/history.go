package monitor

import (
	"slices"
	"time"
)

// Ended is the State of a client whose session has ended.
const Ended = "ended"

// History is what one node remembers of the sessions of a ClientID that it no longer has.
type History struct {
	Drops []DropCount `json:",omitempty"`
	// Beginning is that of the last session that has started on the node and moved away, or nil.
	Beginning *Beginning `json:",omitempty"`
	// End is that of the last session, or nil if it has moved away.
	End *End `json:",omitempty"`
}

// Beginning says when and how a node has got a session.
type Beginning struct {
	At    time.Time
	Cause BeginCause
	// MembershipIndex is that at which the node gave the session away. If a node has failed since,
	// the history of a later session may be lost.
	MembershipIndex uint64
}

// BeginCause says how a node has got a session.
type BeginCause uint8

// The values of BeginCause.
const (
	BeganRestored   BeginCause = iota // from a store, a failed node or a backup
	BeganFirst                        // a CONNECT without Clean Start has found no session
	BeganCleanStart                   // a CONNECT with Clean Start
	BeganMoved                        // from another node
)

// End describes a session at its end.
type End struct {
	At               time.Time
	Cause            EndCause
	Client           Client
	DisconnectReason string
	Refused          []RefusedSubscription `json:",omitempty"`
}

// EndCause says why a session has ended.
type EndCause uint8

// The values of EndCause.
const (
	EndedWithConnection EndCause = iota // its Session Expiry Interval was 0
	EndedExpired
	EndedDeleted  // by an operator
	EndedReplaced // by a CONNECT, usually one with Clean Start
)

// Merge adds what another node, or a later session, remembers.
func (h *History) Merge(o *History) {
	h.Drops = AddDrops(h.Drops, o.Drops)
	if o.Beginning != nil && (h.Beginning == nil || !o.Beginning.At.Before(h.Beginning.At)) {
		h.Beginning = o.Beginning
	}
	if o.End != nil && (h.End == nil || !o.End.At.Before(h.End.At)) {
		h.End = o.End
	}
}

// AddDrops returns the sums of two lists by reason. It changes neither.
func AddDrops(a, b []DropCount) []DropCount {
	if len(b) == 0 {
		return a
	}
	sums := slices.Clone(a)
	for _, d := range b {
		i := slices.IndexFunc(sums, func(s DropCount) bool { return s.Reason == d.Reason })
		if i < 0 {
			sums = append(sums, d)
			continue
		}
		sums[i].Count += d.Count
		if d.LastAt.After(sums[i].LastAt) {
			sums[i].LastTopic, sums[i].LastAt = d.LastTopic, d.LastAt
		}
	}
	return sums
}

// TotalDrops returns the number of messages in a list.
func TotalDrops(drops []DropCount) (total uint64) {
	for i := range drops {
		total += drops[i].Count
	}
	return total
}
