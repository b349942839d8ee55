package engine

import core "github.com/shoalmq/shoal/internal/state/session"

// manyRecipients is the number of matching subscriptions from which on a message is a broadcast.
const manyRecipients = 64

// isBroadcast returns core.Entry.Broadcast for the routed message, in a queue with some bytes.
func (batch *Batch) isBroadcast(m *core.Message, queued int) bool {
	cl := batch.b.cluster
	return len(batch.matches) >= manyRecipients && m.IsWorthSharing(len(batch.matches), queued) &&
		(cl == nil || cl.HasLevel(core.BroadcastLevel))
}
