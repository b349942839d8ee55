// Package dedup recognises a QoS 2 message that is published a second time because the node of its
// publisher has failed, so that each recipient gets it exactly once.
//
// A message has an ID from the node that accepted it. When that node fails before it has
// acknowledged the message, the client sends it again to another node, which gives it a new ID.
// What stays the same is the exchange (session.Origin): the publisher's ClientID, the packet
// identifier, and the logical time at which the exchange started. Each node remembers in a Registry
// which recipients have received the message of which exchange: sessions, shared groups, and the
// retained message of a topic. These recipients do not get a second message of the same exchange.
//
// Part of a Registry is committed: it follows from the replicated log, so all nodes have the same.
// The rest is local: only this node knows that it has given a message to a recipient. Snapshots
// contain the committed part.
//
// An exchange is forgotten when the replicated log says that the packet identifier is free again,
// or that the publisher's session has ended, because nobody sends the message again after that. The
// same packet identifier then belongs to another exchange, which started later. A node that
// receives a duplicate must know everything that was committed when the duplicate was sent. It
// waits for that with a Barrier of its Replicator.
//
// Only what is certain is recorded. A session that refuses a message does not record it as
// received, so the publisher can resend it. The record of the end of an exchange has the time of
// that end, so it cannot end the next exchange with the same packet identifier.
//
// # Mechanisms against duplicates
//
// The broker has several, and each is for a different failure:
//
//   - packet identifiers (session.Session.Pending): the client repeats a PUBLISH;
//   - the Registry: the publisher's node has failed; EarlierExchanges says which messages of the
//     publisher may be repetitions;
//   - the unacked messages of package forward: the receiving node has failed, and the client has
//     already completed the message;
//   - the seen set of a restored session (package engine): the receiving node has failed, and the
//     message was in the session's queue;
//   - Watermarks: the receiving node has failed, and had handled the message before the client
//     subscribed;
//   - the History: the session moves;
//   - delivery locks (fsm.DeliveryLock): two members of a shared group have a copy;
//   - retain.Dedup: a message is retained and routed at the same time as a client subscribes.
package dedup
