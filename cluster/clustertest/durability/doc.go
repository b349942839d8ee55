// Package durability tests what a cluster keeps when nodes fail, in virtual time: sessions,
// messages, and the state of QoS 2 exchanges. It has only tests. Besides those:
//
//	longqueue*    queues that are only in a store: expiry, redelivery and backups, also of one broker
//	machine_*     the disk of a node is full, slow or hangs, or its clock is wrong
//	membership_*  nodes are added, replaced, removed, drained, upgraded, and lost one after another
//
// The failover of sessions and power cuts are quick tests. The others need the tag integration.
package durability
