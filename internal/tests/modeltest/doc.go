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
// Its readers come and go while rights and settings change, limits remove messages, nodes fail and
// stores are lost. Between two messages that a reader gets, each stored message that it has asked for
// must be denied, expired, or covered by the notice of a gap. No position may be used twice.
package modeltest
