// Package durability tests what a cluster keeps when nodes fail: sessions, messages, and the state
// of QoS 2 exchanges. Most tests run twice, with the replicated log and with a store that all nodes
// share. The package is separate from the other tests of clusters so that each stays within the
// time limit for the tests of a package, also with the race detector.
package durability
