// Package fanout has the fan-out log. A message for many offline clients, a broadcast, waits there,
// so that it costs one commit and no work for each of them. The engine and the replicated state
// each keep such a log. The package does no I/O.
//
// # Positions
//
// A node numbers its broadcasts. A session that hibernates stores its position, which is the last
// number so far. From then on, routing gives it no broadcast. It takes those that it has missed
// before it gets any other message, and before its subscriptions or permissions change. So it gets
// the same messages as if it had been awake, in the same order. A message for a session that has
// missed many broadcasts may join the log too, so that the session need not take them.
//
// The new position and the entries are in one commit, so a crash neither loses nor repeats a
// broadcast. When the client returns, the session takes the rest, a page for each commit, and gives
// its position up. A session without a position gets each message when that is routed, and nothing
// from the log.
//
// A node stores a broadcast only after all its earlier changes of sessions, and then acknowledges
// it. So once a broadcast is stored, each session of the node has either an entry for it, or a
// position before it.
//
// # Failover
//
// Each successor of a failed node inherits the whole log, and numbers its own broadcasts after all
// positions so far. No session changes. An inherited broadcast notes the failover, and a session
// knows its own failovers. These tell whether the session was on the node at the time; see
// Broadcast.Addresses.
//
// # Copies
//
// A log may have several broadcasts of one message: each node has made one for its own sessions,
// and a message that was on its way to a failed node arrives again. A session gets the message only
// if it has passed none of those that address it.
//
// A publisher that repeats a QoS 2 message makes another message. The records of package dedup end
// with the exchange, long before a session wakes. So the broadcast keeps what they said when it was
// routed, in Except and Repeats.
//
// # The end of a broadcast
//
// The engine removes a message when it has expired, or when no matching session lies before it. If
// the log is too long, the sessions that lie before the oldest ones take these, and no others.
package fanout
