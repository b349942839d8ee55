// Package fsm is the replicated state machine. All nodes of a cluster apply the same commands in
// the same order, and so have the same State.
//
// A State records
//
//   - which nodes are members (Member), and which are the successors of failed ones (Failure,
//     FailoverPlan);
//   - which node has subscribers for which TopicFilter (Route), and who has inherited the routes of
//     a failed node;
//   - which node serves a client, which node owns its session, and its wills (Placement);
//   - the persistent sessions with their queues (Session), unless they are in a shared store;
//   - the broadcasts that wait for the offline clients of each node (package fanout);
//   - who has received which QoS 2 message that its publisher may send again (package dedup);
//   - which member of a shared group gets a QoS 2 message of which there may be copies
//     (DeliveryLock).
//
// See records.go and route_index.go for how the clients and routes of a large fleet are kept.
//
// Retained messages, bans and tables are replicated too. A Node implements these, since a broker
// without a cluster needs them as well.
//
// The effect of a command depends only on the command and the State. The package uses no clock, no
// configuration and no randomness, so that all nodes have the same State. A State calls its Node
// when a change concerns the node that applies it. It does no I/O, except that it reads long queues
// through a Spool; see backlog.go.
//
// The Command functions and methods create commands, and State.Apply applies them. All methods that
// change a State are called on the goroutine of the Replicator. The others may be called from any
// goroutine.
//
// A membership index is the log index at which a node joined or was evicted.
//
// Because there is no I/O, the tests can try every order of events in a small cluster: a session
// moves while messages arrive and one node fails; a client publishes at QoS 2 while its node, the
// subscriber's node or both fail. The files in testdata show step by step what happens to sessions,
// wills and routes.
package fsm
