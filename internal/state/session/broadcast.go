package session

import "slices"

// A broadcast is a message for many sessions, such as a command for a whole fleet. The nodes of a
// cluster keep it in memory once, in place of an entry on the disk for each absent client.

// BroadcastLevel is the format level from which on the replicated log has Entry.Broadcast.
const BroadcastLevel = 7

// broadcastBytes is the memory that broadcasts may take for each of their recipients. So a few
// sessions with long queues leave that memory to a large fleet.
const broadcastBytes = 4 << 10

// IsWorthSharing reports whether a message for so many recipients should be kept as a broadcast,
// behind a queue of some bytes.
func (m *Message) IsWorthSharing(recipients, queued int) bool {
	return (queued+m.Cost())/broadcastBytes < recipients
}

// IsLike reports whether two new entries that are not for a shared group are equal.
func (e *Entry) IsLike(o *Entry) bool {
	return e.Msg == o.Msg && e.QoS == o.QoS && e.Retain == o.Retain && e.Fresh == o.Fresh &&
		e.PossiblyDelivered == o.PossiblyDelivered && e.SharesBody == o.SharesBody &&
		e.Broadcast == o.Broadcast && slices.Equal(e.SubIDs, o.SubIDs)
}
