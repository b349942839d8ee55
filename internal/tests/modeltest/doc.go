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
package modeltest
