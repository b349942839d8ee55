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
//
// # Details of the known gaps
//
// docs/gaps.md lists the gaps. These are the conditions that it leaves out, also for gaps
// that Check does not accept.
//
//   - shared-limit-full: a short queue loses messages only if the long ones have no unsent messages
//     left, and all together have twice the limit. A queue with up to ten messages and an eighth of
//     the limit always gets its message.
//   - retained-again: a backup from that moment has the same effect.
//   - order-after-subscribe: it can also happen if the session has moved to that node or has become
//     persistent since the SUBSCRIBE, if it has more than 64 subscriptions, or if an older filter
//     overlaps the new one.
//   - order-after-refusal: if a failed node or store is the cause, it happens only to a publisher
//     that had sent nothing for 250 ms. Before the broker closes a connection, it waits up to 2 s
//     to acknowledge what it has accepted.
//   - will-after-disconnect: the broker closes the connection when the other nodes know of the
//     DISCONNECT, or after a second.
//   - expiry-not-lowered: a shorter interval is stored only after the CONNACK, so that a refused
//     CONNECT cannot end the session early. Clean Start ends a session for certain.
//   - clock-set-unseen: it also happens if the broker could not store the change of the clock
//     before it stopped, of which the status warns.
//   - time-unseen: a broker stores its time every ten seconds. If it starts with a clock that is
//     behind that time, it goes on ten seconds after it, so what had expired stays expired. After a
//     clock was set back, the next long stop counts as shorter by that much. After a stop of all
//     nodes, a cluster takes the median of their clocks, and two nodes take the earlier one.
//   - power-failure: the loss has no bound if the syncs stall. QoS 2 messages may come twice, and
//     one that is acknowledged after the restart may be lost, because a forgotten PUBREL makes it
//     look like a copy.
//   - log-cut-between-entries: the power cut must end the log exactly between two entries, which
//     the node cannot notice.
//   - empty-voter: a node that has lost its data votes again after a minute without a leader, or
//     after 10 s if it knows of no missing voter.
//   - second-cluster: without Join, a node waits only 1.5 s for others, and on loopback a quarter
//     of a second.
//   - overload-then-failure: the node writes 32 MiB of messages at a time. Sessions that change
//     together must also have less than 64 MiB of subscriptions, and a new cluster that reads Redis
//     changes 1,000 together.
//   - clock-set-back: only a will after a fault, and a message that the other broker of a bridge
//     has refused at first, are put in order by their times of arrival.
//   - will-after-total-loss: Redis learns of wills a little later than the nodes. A will is lost if
//     its client connected while Redis failed. Its delay may count from the previous connection. A
//     will after a refused CONNECT can also come when a single broker is killed.
//   - group-qos0-relay: the node cannot know whether a member got the message, and counts a drop as
//     session_ended.
//   - member-without-qos2: a Broker.Subscribe without a persistent session counts as such a member.
//   - group-order: the order is also disturbed for about a second after a member has left, for
//     longer during a fault, and when a publisher resends.
//   - dup-after-resend: a new message from a resumed session can count as resent while a node does
//     not answer.
//   - dup-after-new-cluster: all queued messages get DUP, except the QoS 2 messages of groups.
//   - redis-unreachable: a session cannot move meanwhile if it has a QoS 2 message of a group that
//     is not stored yet, or of which a failed node had not told the others.
//   - two-clusters-on-a-store: the first cluster serves its clients until a second after it reaches
//     that primary. If the second cluster has all its writes, the first one ends, and nothing is
//     lost.
package history
