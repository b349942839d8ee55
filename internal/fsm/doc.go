// Package fsm is the replicated state machine. All nodes of a cluster apply the same commands in
// the same order, and so have the same State.
//
// A State records
//
//   - which nodes are members (Member), and which nodes inherited the sessions of lost ones (Loss,
//     Estate);
//   - which node has subscribers for which TopicFilter (Route);
//   - which node serves a client, and which node has its session (Owner);
//   - the sessions that outlive their connections, with their queues (Session), unless the nodes
//     share a store that has them;
//   - who has had which QoS 2 message that its publisher may send again (package dedup);
//   - which member of a shared group gets a QoS 2 message of which there may be copies (Award).
//
// All nodes also agree on retained messages and bans. A Node implements these, since a broker
// without a cluster needs them too.
//
// The effect of a command depends only on the command and the State. The package uses no clock, no
// configuration, no I/O and no randomness, so that all nodes have the same State. A State calls its
// Node when a change concerns the node that applies it.
//
// The Command functions and methods create commands, and State.Apply applies them. All methods that
// change a State are called on the goroutine of the Replicator. The others may be called from any
// goroutine.
package fsm
