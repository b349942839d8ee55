// Package phase has the states of a session on one node, between the first CONNECT there and the
// end of the session. The phase decides what happens to a message that arrives for the session.
//
//	      claim, nothing to fetch
//	(new) ───────────────────────────────► Owned ◄────────────────┐
//	(new) ──► Fetching ──► Committing ─────► │                    │ the move failed
//	(new) ──► Restoring ───────────────────► │ ──► Transferring ──┘
//	Owned ──► Asleep           the session has become a record
//	any of these ──► Moved     the session has another owner node
//	any of these ──► Evicted   the cluster has evicted this node
//	any of these ──► Ended     the session has ended
package phase

// Phase is the state of a session on this node.
type Phase uint8

// The phases of a session.
const (
	// Owned: this node owns the session, and has all of it.
	Owned Phase = iota
	// Fetching: another node owns the session, which is being fetched from it. Messages that
	// arrive here are collected until then.
	Fetching
	// Committing: the whole session is here, but the replicated log (and the store, if the
	// nodes share one) does not name this node as its owner node yet.
	Committing
	// Restoring: this node restored the session from a failed node. New messages are collected
	// until those that were on their way to the failed node have arrived.
	Restoring
	// Transferring: this node is sending the session to another node, but stays its owner node
	// until the replicated log names the other one.
	Transferring
	// Moved: another node owns the session, and has all of it. What is left here is being
	// deleted, which changes nothing in the cluster.
	Moved
	// Evicted: the cluster has evicted this node, and the session has failed over to another
	// node. What is left here is being deleted. Whoever waits for a change to be stored gets an
	// error.
	Evicted
	// Ended: the session has ended.
	Ended
	// Asleep: the session is a record, and the engine.Session only describes it.
	Asleep
)

// String names the phase for logs and tests.
func (p Phase) String() string {
	return [...]string{
		"owned", "fetching", "committing", "restoring", "transferring", "moved", "evicted", "ended",
		"asleep",
	}[p]
}

// Lives reports whether the session can still change on this node.
func (p Phase) Lives() bool { return p < Moved }

// Collects reports whether new messages wait until older ones have arrived.
func (p Phase) Collects() bool { return p == Fetching || p == Restoring }

// Arrives reports whether the session is moving here from a live node.
func (p Phase) Arrives() bool { return p == Fetching || p == Committing }

// Follows reports whether a session may change from the phase from to p.
func (p Phase) Follows(from Phase) bool {
	//exhaustive:enforce
	switch p {
	case Owned:
		return from == Owned || from == Committing || from == Restoring ||
			from == Transferring
	case Fetching, Restoring:
		return from == Owned // a session that was just created
	case Committing:
		return from == Fetching
	case Transferring:
		return from == Owned || from == Transferring
	case Moved, Evicted, Ended:
		return from.Lives()
	case Asleep:
		return from == Owned
	}
	return false
}
