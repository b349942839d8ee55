// Package engine is the MQTT broker of one node. It owns the connections, sessions, subscriptions,
// shared groups and wills.
//
// # What belongs here
//
// Only what MQTT itself demands of a connection or a session. Anything else belongs, in order of
// preference, in a public package on the public API, behind a small general interface in the root
// package, or in a package that imports this one, such as inspect or inproc.
//
// State that has its own rules is kept apart, mostly in packages such as limits or access. A
// Session or the Broker takes its lock, asks these for a decision, and acts on it.
//
// # The parts of a session
//
// Three parts work too closely with a session to be packages. Only their own files touch their
// fields, which a test checks.
//
//   - storedQueue (queue*.go) has the entries, and pages, sweeps and expires them.
//   - SystemQueue (system_*.go) has the operations that bridges and dead letters need on a queue,
//     and StreamQueue those of a stream. A client's session has neither.
//   - Place (place*.go) has the epochs, the term and the fence, and the steps of takeover and
//     failover. It is nil on a single broker.
//
// What must follow a change of a session runs when its lock is released; see session_lock.go.
//
// # Files
//
// The first word of a file's name is its subject:
//
//	connect, conn_   CONNECT; then reading, writing, acknowledging and closing a connection
//	publish_         a PUBLISH from a client or the application, up to its routing; backpressure
//	route_           finding the subscribers of a message
//	deliver_         putting it into a session and sending it
//	subscribe        SUBSCRIBE and UNSUBSCRIBE; retained sends retained messages for them
//	subscription     the subscriptions of a session
//	session_         the life of a session, and its hibernation
//	group_           shared subscriptions
//	store_           where and when sessions are stored; package sessionkv has the records
//	auth_            when permissions are checked; auth_gate.go decides which messages may leave
//	inspect_         what the operator sees of a session, and does to it
//	limits_          refusing and dropping what exceeds a limit; package limits decides
//	will, bans, backup, metrics
//
// # What it may touch
//
// The engine calls the application only through Hooks and package access, and never with a lock
// held. It asks package membership whether this node may serve clients, and reaches other nodes
// through the interface Node.
//
// A persistent session is stored in exactly one place, behind the interface Store: the replicated
// log, a store that all nodes share or, without a cluster, the broker's own Storage.
//
// # What others may touch
//
// The packages above read a Session and a Routed message through their methods. They neither take a
// session's lock nor set its fields: each step that changes a session is a method here. A Store is
// called with the session's lock held. If it needs that lock at another time, it calls
// Session.Visit.
//
// A session's lock is taken before that of its connection, and before that of a shared group.
package engine
