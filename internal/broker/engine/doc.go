// Package engine is the MQTT broker of one node. It owns the connections, sessions, subscriptions,
// shared groups and wills.
//
// # What belongs here
//
// Only what MQTT itself demands of a connection or a session. Anything else takes the first place
// that can carry it: a public package on the public API, a small general seam in the root, or a
// package above this one, as inspect and inproc are.
//
// State with rules of its own is a part, in a package beside this one, such as replays or
// listeners. A Session or the Broker locks, asks its parts, and acts. docs/architecture.md lists
// the parts.
//
// # Files
//
// The first word of a file's name is its subject:
//
//	connect, conn_   CONNECT; then reading, writing, acknowledging and closing a connection
//	publish_         a PUBLISH from a client or from the program, up to its routing; backpressure
//	route_           finding the subscribers of a message
//	deliver_         putting it into a session and sending it
//	subscribe        SUBSCRIBE and UNSUBSCRIBE; retained_ sends retained messages for them
//	session_         the life of a session, its sleep, and the steps of takeover and failover
//	group_           shared subscriptions
//	store_           where and when sessions are stored; package sessionkv has the records
//	auth_            when rights are checked; auth_gate.go decides which messages may leave
//	own_, protected_ the queues of bridges, and those of clients that refuse when they are full
//	inspect_         what the operator sees of a session, and does to it
//	will_, limits_, bans, backup, metrics
//
// # What it may touch
//
// The engine calls the program only through Hooks and package access, and never with a lock held.
// It asks package membership whether this node may serve clients, and reaches other nodes through
// the interface Node.
//
// A persistent session is stored in exactly one place, behind the interface Store: the replicated
// log, a store that all nodes share or, without a cluster, the broker's own Storage.
//
// # What others may touch
//
// The packages above read a Session and a Routed message through their methods. They neither take a
// session's lock nor set its fields: each step that changes a session is a method here. A Store is
// called with the session's lock held, and gets the same for its own work from Session.Visit.
//
// A session's lock is taken before that of its connection, and before that of a shared group.
package engine
