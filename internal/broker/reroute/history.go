package reroute

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// History has the membership indexes at which a session has failed over. It is zero for a session
// that a client has brought to this node.
type History struct {
	indexes *[]uint64 // in order; a pointer, because most sessions have none
}

// HistoryOf returns the History of a session that a failover has brought to this node.
func HistoryOf(p *fsm.Placement) History {
	return History{new(append(slices.Clip(p.EarlierFailovers), p.FailoverIndex))}
}

// Last returns the index of the failover that has brought the session here, or 0.
func (h History) Last() uint64 {
	_, last := h.split()
	return last
}

// All returns the indexes in order. The last one is that of Last, even if that is 0.
func (h History) All() []uint64 {
	earlier, last := h.split()
	return append(slices.Clip(earlier), last)
}

func (h History) split() (earlier []uint64, last uint64) {
	if h.indexes == nil {
		return nil, 0
	}
	all := *h.indexes
	return all[:len(all)-1], all[len(all)-1]
}

// IsUnknownAt reports whether another node has sent a message before it knew of the last failover.
// senderIndex is the last entry of the log that the sender had started to apply, or 0 for this
// node. The sender has then also sent the message to the failed node, and reroutes that copy in the
// right order.
func (h History) IsUnknownAt(senderIndex uint64) bool {
	return senderIndex != 0 && senderIndex < h.Last()
}

// Code writes or reads the History, for the record of a hibernating session.
func (h *History) Code(c *codec.Coder) {
	if codec.Pointer(c, &h.indexes) {
		codec.List(c, h.indexes)
	}
}

// Target says which sessions get a message that was on its way to a failed node. It is zero for any
// other message.
type Target struct {
	// FailoverIndex is the membership index at which the node was evicted.
	FailoverIndex uint64
	// SentAt is the last entry of the log that the sender had started to apply when it chose the
	// failed node for the message.
	SentAt uint64
	// FirstBatch is the Number in the serial of the first batch in which the message was sent, or 0
	// if it has not been sent before; see dedup.Serial.
	FirstBatch uint64
	// SeenBy has the ClientIDs of the sessions that have had the message, in order.
	SeenBy []string
	// HeldBack is set if the message was published on this node, and has waited for the sessions.
	HeldBack bool
}

// IsSet reports whether the message is only for the sessions of a failed node.
func (t *Target) IsSet() bool { return t.FailoverIndex != 0 }

// Includes reports whether a session gets the message. The Target must be set.
func (t *Target) Includes(clientID string, h History) bool {
	earlier, last := h.split()
	if _, seen := slices.BinarySearch(t.SeenBy, clientID); seen || last < t.FailoverIndex {
		return false
	}
	switch {
	case t.HeldBack:
		return last == t.FailoverIndex
	case last == t.FailoverIndex:
		return t.wasSentAfter(earlier)
	}
	// The session may have failed over again since it was on the node for which the message was
	// meant.
	i := slices.Index(earlier, t.FailoverIndex)
	if i < 0 {
		// If so many nodes failed since that the first failures are forgotten, for example one node
		// that crashes again and again, the session may have been there. The session must not miss
		// the message, and knows whether it has had it.
		return len(earlier) >= fsm.MaxFailures &&
			t.FailoverIndex < earlier[len(earlier)-fsm.MaxFailures]
	}
	return t.wasSentAfter(earlier[:i])
}

// wasSentAfter reports whether the sender knew of the failovers that brought a session to the
// failed node. Otherwise the message was sent to an earlier node of the session as well, and
// reaches the session from there, in the right order.
func (t *Target) wasSentAfter(failovers []uint64) bool {
	return len(failovers) == 0 || failovers[len(failovers)-1] <= t.SentAt
}
