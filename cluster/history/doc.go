// Package history records what the clients of a cluster send and receive during a test with faults.
// Afterwards it checks that the cluster has kept its guarantees.
//
// A [History] is a list of events as the clients saw them, and a [Recorder] creates it. Each client
// records a packet before it sends it, and after it has received it. So if one event comes before
// the sending of a packet in the list, it really happened before that. A History can be written to
// a file with JSON lines and read again. This command prints the violations in such a file:
//
//	go run github.com/shoalmq/shoal/cluster/history/check file.jsonl
//
// [Check] looks for violations of the guarantees. It reports only what is certainly wrong, whatever
// has happened inside the cluster and on the network. If clients cannot know what has happened, it
// assumes the best case:
//
//   - A message without a successful acknowledgement may have been accepted or not, at any later
//     time.
//   - A CONNECT without an answer may have taken over the session, or ended it if it had Clean
//     Start.
//   - A SUBSCRIBE or UNSUBSCRIBE without an answer may have changed the session.
//   - A session may have ended when its Session Expiry Interval can have passed since the last sign
//     of life of its connection.
//   - If a member of a shared group loses its connection during a fault, the nodes may learn of it
//     at any time until the cluster has been calm for a second.
//   - An acknowledgement from a client may have been lost with its connection. The QoS 1 message is
//     then delivered again with DUP.
//
// No test switches a rule off. The rules allow what the specification and the known gaps in
// docs/gaps.md allow. The [Summary] counts the gaps that were met, by their names. Clients
// cannot see whether the cluster has evicted a node, so what the gaps allow after the failure of a
// node is allowed during any fault.
//
// The documentation of each [Rule] says what it checks, and which cases it leaves open. Whether a
// message is missing is known only when no more messages can arrive. To mark this, the recorder
// records that a connection is drained: the cluster works again, the client is connected, and
// everything had time to arrive. After an answer to the client, such as a PINGRESP, this
// applies only to what had been accepted before the client asked.
//
// # Names of messages
//
// Each message has a unique name and a checksum in its payload; see [Payload]. Empty messages,
// which delete a retained message, have no name. Only the rules about retained messages consider
// them.
package history
