// Package modeltest has a reference model of MQTT sessions, and compares Shoal with it.
//
// The model follows the specification, and docs/protocol.md where that leaves a choice. It shares
// only the types of packets with the broker. It is told each packet that a client sends, and each
// fault. It judges each packet that a client gets, and says which packets are still due. It
// accepts a known gap (docs/gaps.md) only by its name.
//
// The tests draw scripts from seeds, and run them in virtual time. The steps of a script follow one
// another, so that the model knows their order. Package nemesis has clients that work at the same
// time. A script that shows a difference is shrunk and printed. Saved in testdata, it is a test.
//
// One script in five is about a stream instead, and has a model of its own; see Stream and Reader.
// Its readers come and go while permissions and settings change, limits remove messages, nodes fail
// and stores are lost. Between two messages that a reader gets, each stored message that it has
// asked for must be denied, expired, or covered by the notice of a gap. No position may be used
// twice.
//
// # Scripts
//
// The type step lists the words of a script. At its end, all clients return and take their
// messages. With a backlog window of 1, sessions hibernate at once and every message is a
// broadcast. With a window of 2, they never hibernate. Besides packets and faults, there are these
// words:
//
//   - users and filter, in the first line: each client has a built-in user, with or without
//     filtering on delivery. The client x:a is a in the tenant x.
//   - queue=5, in the first line: the queues are small, and each missing message needs a counted
//     drop. With protect, some clients and groups hold their publishers' messages instead, and with
//     codes they refuse them. A publish or program step with waits stays meanwhile. With excess,
//     the client also sends more than the broker holds, so that it is disconnected and its will has
//     a grace period. With tell, a session that has dropped a message must not be present. Such a
//     script is judged only until a connected client has a loss. With oldest, a full queue drops its
//     oldest messages.
//   - ambiguous: the Authorizer answers about a client as an HTTP service does with 404, while
//     messages are published for it.
//   - deny, allow, password, ban, unban and remove: an operator changes the permissions of a
//     client, or removes its subscription. After deny partly, the client may still read one topic.
//   - inspect: an operator looks at an offline client in all ways, which must drop nothing. With
//     clean, the client then starts clean, and each message that was listed must count as dropped.
//   - knock and heal: a client tries a node that is cut off, or keeps trying one that comes back.
//   - failover back: the clients of the node return during the failover, and their wills are due.
//   - program, program away, send and send foreign: the host program publishes or calls Send.
//   - power behind: all nodes start with a clock that is two hours behind, which clock corrects.
//
// MODEL_SETUP (single, cluster or shared) and MODEL_THEME narrow make model down. MODEL_SHRINK=10s
// limits the shrinking, and MODEL_LOG=1 prints the logs of the brokers. The model has no bridges,
// and its clients mostly act one after another.
package modeltest
