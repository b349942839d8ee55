package session

// A broadcast is a small message for many sessions, such as a command for a whole fleet. Its
// entries share the message, so each takes less memory than the description of an entry that is on
// the disk. The first few in the queue of an absent client therefore stay in memory.

// KeptBroadcasts is the length of a queue up to which its broadcasts stay in memory.
const KeptBroadcasts = 8

const (
	minBroadcastRecipients = 64
	// maxBroadcastCost limits what a session keeps in memory after all others have got their
	// messages.
	maxBroadcastCost = 4 << 10
)

// IsBroadcast reports whether a message with so many recipients is a broadcast.
func (m *Message) IsBroadcast(recipients int) bool {
	return recipients >= minBroadcastRecipients && m.Cost() <= maxBroadcastCost
}
