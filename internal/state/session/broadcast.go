package session

// A broadcast is a message for many sessions, such as a command for a whole fleet. The nodes of a
// cluster keep it in memory once, in place of an entry on the disk for each absent client. A single
// broker stores it once.

// BroadcastLevel is the format level from which on the replicated log has Entry.Broadcast.
const BroadcastLevel = 7

// ManyRecipients is the number of matching subscriptions from which on a message is a broadcast.
const ManyRecipients = 64

// broadcastBytes is the memory that broadcasts may take for each of their recipients. So a few
// sessions with long queues leave that memory to a large fleet.
const broadcastBytes = 4 << 10

// IsWorthSharing reports whether a message for so many recipients should be kept as a broadcast,
// behind a queue of some bytes.
func (m *Message) IsWorthSharing(recipients, queued int) bool {
	return (queued+m.Cost())/broadcastBytes < recipients
}
