// Package node makes an engine a node of a cluster. It is the state machine of the replicated log,
// and implements engine.Node. It owns what involves more than one node:
//
//	apply, rpc      entries of the log, snapshots, and calls from other nodes
//	route, receive  messages to and from other nodes
//	group_          shared groups with members on several nodes
//	takeover_       a session moves to the node to which its client has connected
//	failover_       the sessions of a failed node are restored here
//	will            exactly one node publishes a will
//	placement       recording the owner node of a session
//	sharedstore_    the same where the nodes share a store, and the start of a new cluster from it
//	migrate         data of the first release
//
// It decides when a session changes, and package engine makes the change: this package neither
// takes a session's lock nor sets its fields.
package node
