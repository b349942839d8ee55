// Package transport carries the requests of hashicorp/raft between the nodes, and corrects raft's
// behaviour where that can be done from outside, by filtering or changing requests.
//
// The package owns raft's connections, the [AddressBook], the cluster's [Identity], and the
// leader's record of what each follower has confirmed. It reads raft's state and log, and writes
// only to the stable store, when the node joins or creates a cluster. It proposes nothing and does
// not interpret entries. Package raftlog decides when a node is isolated and when it may vote.
//
// # Connections
//
// The ID of a server in raft is the name of the node. Its address is looked up when a connection is
// opened, so that a whole cluster can return at other addresses. Each connection starts with the
// identity of the caller's cluster and the names of both nodes. It is refused if it comes from
// another cluster or from a second node with the same name, or if it is meant for a node that had
// this address before (conn.go, identity.go).
//
// # Elections
//
// A node that may have lost acknowledged entries cannot tell which candidate has them. Its
// [VotingRight] restricts for whom it votes. Also, a node votes for a candidate that is not a voter
// in its own configuration, because it may not have received that change yet (election.go).
//
// # Replication
//
// raft tells followers what is committed with the next entry, or after a timeout, so each proposal
// of a follower would wait for that. The transport sends an empty append with the new commit index
// as soon as the leader has applied an entry, unless another entry has carried it already. It also
// adds entries to the requests for a follower that is behind, and records when a quorum last
// answered, which determines the leader's lease (replication.go).
//
// snapshots.go handles requests that overlap the snapshot of this node.
package transport
