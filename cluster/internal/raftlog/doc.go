// Package raftlog is the replicated log of a cluster, with hashicorp/raft. It also determines
// which nodes are up and which may serve clients, and provides barriers and the cluster's clock.
//
// The package owns the raft instance, the format of entries and snapshots, and the requests between
// the logs of two nodes (control.go). It reaches the disk only through package wal, and other nodes
// only through package transport and [Peers]. Commands are opaque to it: it passes them to the
// broker's shoal.StateMachine.
//
// # Commands
//
// Each node has a batcher. It combines proposals, in the order of the calls, to log entries of up
// to 1 MiB or 4096 commands. Only one entry is outstanding at a time, and the next one fills in the
// meantime. The batcher sends the entry to the leader, and repeats it unchanged until this node has
// applied it. The entry contains the name and incarnation of the node and a sequence number, so
// that the state machine can skip duplicates. So each command is applied exactly once, even if the
// leader changes. The caller gets the result when this node has applied the command. A command of
// ProposeStable is not committed before a majority has it, and everything before it, on disk.
//
// Up to 64 MiB of commands may wait. More are refused with ErrNotReplicated, unless they record
// what has happened to sessions (fsm.MustNotBeRefused). A command of more than 60 MiB is always
// refused. Without a leader, commands wait until their context ends.
//
// # Membership
//
// A node is up from its NodeUp entry to its NodeDown entry. It proposes NodeUp for itself when it
// has nearly caught up with the leader's log (join.go). The leader proposes NodeDown to evict a
// node whose lease has expired (leader.go), and for a node that announces that it leaves
// (leave.go). Commands of a node that is not up are skipped, and fail with ErrNotReplicated. An
// evicted node that still runs proposes NodeUp with a new incarnation.
//
// # Leases
//
// A node serves clients while it has a lease. The lease lasts at most LeaseDuration from the moment
// of the node's request, by the node's own clock. The leader may grant it only within its own
// lease, which starts when it sent a heartbeat that a quorum has answered in its term. (raft's
// VerifyLeader is less strict, because it also counts answers to earlier heartbeats, and it needs
// more messages.)
//
// Every later leader is elected by a quorum that includes one of the nodes that answered, after the
// answer. For one LeaseDuration after its election, it assumes that all nodes that are up have a
// lease, and evicts none. So an evicted node has stopped serving before the others take over.
//
// A node that has no lease yet gets more time if the leader itself has needed long for the log or
// for a NodeUp, as it does with a large fleet.
//
// A leader whose process or machine was suspended could not notice the requests of the others. It
// evicts a node only after it has waited for a request for the duration of a lease, not counting
// the time of the suspension (clock.Stopwatch), and while a majority confirms it as the leader. The
// same applies to how long a node is offline, how long a node without its log has seen no leader,
// and how long a write takes.
//
// By default a lease lasts 1.3 s and is renewed eight times in that time, and the timeouts of raft
// are 350 ms. A lease outlasts an election, so the other nodes continue to serve when the leader
// fails. The failure of any node is known everywhere after about 2 s, and almost always within 3 s.
// A node that is suspended for less than a second keeps its lease.
//
// # Voters
//
// The leader adds live nodes as non-voters. voterSelection decides which nodes vote; the
// documentation of package cluster has its rules for operators. A node that does not answer is
// removed only after RemoveLostAfter.
//
// Some nodes may be witnesses, which only vote and keep the log; see witness.go.
//
// # Creating a cluster
//
// A node with Bootstrap and without a log first looks for members of an existing cluster, so that a
// restart does not create a second one; on loopback that is quick (gossip/loopback.go). A node that
// is the whole cluster elects itself without waiting for a timeout. Nodes with ExpectNodes create a
// cluster together (bootstrap.go). If a second cluster is created nevertheless, for example on the
// other side of a partition, the two do not mix, because each has its own transport.Identity.
//
// A node belongs to a cluster when it has a log. A node that a cluster has called, but not sent its
// log, waits for it for transport.LostLogWait. After that, it may create another cluster. So a
// cluster without a Dir starts anew after all of its nodes have restarted.
//
// # Lost logs and disk faults
//
// A node without a Dir loses its log and its votes when it restarts, and after a crash a node with
// a Dir may lack the end of its log. Such a node does not vote until it has caught up, or until it
// has seen no leader for transport.LostLogWait. After that time, it votes for a candidate that has
// the pre-votes of all voters, so that no entry is lost which one of them has. After
// absentVoterWait, forming a majority matters more than what a voter that is still away may have.
// The node then only refuses a candidate whose log is older than that of another one which has also
// asked. A node whose data was damaged neither votes nor becomes a candidate before it has applied
// its own NodeUp, however long that takes (recovery.go).
//
// A node whose disk is full or has stalled isolates itself. It exchanges no raft messages, so
// another node becomes the leader. It asks for no lease, so it is evicted, and others take over its
// sessions. When the disk works again, it continues as a follower that is behind.
//
// A slow disk of the leader delays all proposals. A slow disk of a follower delays nothing if a
// majority is faster, except Barriers, which wait for every node. Slow votes raise the election
// timeout (slowvotes.go).
//
// # Time
//
// A node counts its own lease with a clock that goes on during a suspend (clock.Uptime), so that
// the lease never seems longer than it is. The leader waits for the leases of others with the
// monotonic clock, so that they never seem shorter. Times that one node stores and another one
// compares, such as the expiry of messages, use the common time of the cluster (clock.go). A node
// is not up before it knows this time.
//
// # Versions
//
// The nodes also agree on the level of the cluster's formats; see levels.go and package format.
//
// # Snapshots
//
// A snapshot is taken after SnapshotEntries entries or SnapshotBytes bytes of log, and then most of
// the entries that it contains are deleted. After a large one, the entries must also need about as
// much memory as it has bytes. From a quarter of SnapshotBytes, it is enough that the log has twice
// the size of the last snapshot. The log may always grow by half the size of a large snapshot, so
// that the cost of an entry does not grow with the state.
//
// While another node catches up, the leader takes no snapshot that would delete entries which the
// node still needs, unless the log has grown by twice the sum of SnapshotBytes and the size of the
// snapshot that the node was sent. For a node that answers promptly, the log may always grow by
// 32 MiB.
//
// A snapshot may refer to data in the node's directory, which is added when the snapshot is sent to
// another node; see [Spooler].
//
// Entries and snapshots start with a version byte, and a snapshot contains the level of the
// cluster. Restore replaces the state of the running state machine. If the entry with a proposal
// reaches this node only as a part of a snapshot, the proposal was applied but its result is
// unknown, and it fails with ErrNotReplicated.
package raftlog
