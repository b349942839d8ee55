// Package raftlog is the replicated log of a cluster, with hashicorp/raft. It also determines
// which nodes are up and which may serve clients, and provides barriers.
//
// # Commands
//
// Each node has a batcher. It combines proposals, in the order of the calls, to log entries of up
// to 1 MiB or 4096 commands. Only one entry is outstanding at a time, and the next one fills in the
// meantime. The batcher sends the entry to the leader, and repeats it unchanged until this node has
// applied it. The entry contains the name and incarnation of the node and a sequence number, so
// that the state machine can skip duplicates. So each command is applied exactly once, even if the
// leader changes. The caller gets the result when this node has applied the command.
//
// Up to 64 MiB of commands may wait. More are refused with ErrNotReplicated, and so is a command of
// more than 60 MiB. Without a leader, commands wait until their context ends.
//
// # Nodes that are up
//
// A node proposes a NodeUp entry for itself when it has nearly caught up with the leader's log. The
// leader proposes a NodeDown entry for a node whose lease has expired, and for a node that
// announces that it leaves. Commands of a node that is not up are skipped, and fail with
// ErrNotReplicated. A node that was declared lost, but still runs, proposes NodeUp with a new
// incarnation.
//
// # Leases
//
// A node serves clients while it has a lease. The lease lasts at most LeaseDuration from the moment
// of the node's request, by the node's own clock. The leader may grant it only within its own
// lease, which begins when it sent a heartbeat that a quorum has answered in its term. (raft's
// VerifyLeader is less strict, because it also counts answers to earlier heartbeats, and it needs
// more messages.)
//
// Every later leader is elected by a quorum that includes one of the nodes that answered, after the
// answer. For one LeaseDuration after its election, it assumes that all nodes that are up have a
// lease, and declares none lost. So a lost node has stopped serving before the others react to its
// loss.
//
// A leader whose process or machine was suspended could not notice the requests of the others. It
// declares a node lost only after it has waited for a request for the duration of a lease, not
// counting the time of the suspension (stopwatch.go), and while a majority confirms it as the
// leader. All other measurements of silence work in the same way: how long a node is absent, how
// long a node without its log has seen no leader, and how long a write takes.
//
// By default a lease lasts 1.3 s and is renewed eight times in that time, and the timeouts of raft
// are 350 ms. A lease outlasts an election, so the other nodes continue to serve when the leader is
// lost. The loss of any node is known everywhere after about 2 s, and almost always within 3 s. A
// node that is suspended for less than a second keeps its lease.
//
// # Voters
//
// The ID of a server in raft is the name of the node. The leader adds live nodes as non-voters.
// ballot.go decides which nodes vote; the documentation of package cluster has its rules for
// operators. A node that does not answer is not removed for this reason alone. The addresses come
// from the discovery when a connection is opened, so that a whole cluster can return at other
// addresses. The caller says which node it calls, because another node may have the address by now.
//
// A node without a Dir loses its log and its votes when it restarts. It therefore does not vote
// until it has caught up, or until it has seen no leader for LostLogWait. After that time, it votes
// for a candidate to which all voters consent, so that no entry is lost which one of them has
// (consent.go). After absentVoterWait, it is more important that the nodes can form a majority than
// what a voter that is still away may have. The node then only refuses a candidate whose log is
// older than that of another one which has also asked.
//
// A node also votes for a candidate that is not a voter according to its own log, because it may
// not have heard yet that the candidate has become one (candidate.go).
//
// A node with Bootstrap and without a log first looks for members of an existing cluster, so that a
// restart does not begin a second one. Nodes with ExpectNodes begin a cluster together; see
// expect.go. If a second cluster is begun nevertheless, for example on the other side of a
// partition, the two do not mix: each cluster has an identity, which its first node has chosen, and
// each raft connection begins with it.
//
// A node belongs to a cluster when it has a log. A node that a cluster has called, but not sent its
// log, waits for it for LostLogWait. After that, it may begin another cluster (identity.go). So a
// cluster without a Dir begins anew after all of its nodes have restarted.
//
// # The log on disk
//
// With a Dir, the log is in segments (disklog.go), and the votes are in a small file (votes.go). A
// node acknowledges an entry when its operating system has it. The entry then survives the process,
// and so the loss of any minority of machines. A proposal with ProposeStable is not committed
// before a majority has it, and everything before it, on disk. Other entries are on disk 50 ms
// later. If a machine loses its power in this time, it has lost entries that it had acknowledged,
// until the leader sends them again. Only if this happens to a majority at the same time can
// entries be lost that were committed without ProposeStable.
//
// # Damaged data
//
// Everything in Dir has a checksum, which is checked when the node starts. An incomplete entry at
// the end of the log is removed, because a crash can interrupt a write. Everything else that is
// wrong is damage: for example a wrong entry with a valid one after it, missing or changed votes,
// or a log that is shorter than it was at the last shutdown.
//
// A node with damaged data moves it aside and copies everything from the others. Since it may have
// lost entries that it had acknowledged, it neither votes nor becomes a candidate before it has
// applied its own NodeUp, however long that takes (damage.go). If only a snapshot is damaged, and
// the rest is complete without it, only the snapshot is moved aside. A node that is the only voter
// does not start.
//
// An entry that cannot be read while the node runs stops the node until it is restarted. After a
// crash, a last entry that is complete but wrong may be damage or the result of a loss of power. It
// is removed, and the node votes like one without a Dir until it has caught up (see Voters). The
// same holds after an incomplete entry, since the file may have lost its end, and if the last
// segment is full, since the next one may have been deleted (amnesia.go).
//
// # Faults of the disk
//
// raft gives up the leadership if it cannot write its log, and panics if it cannot store its term.
// A node whose disk is full, or has not completed a write for stallLimit, therefore keeps apart
// from raft (fitness.go). It exchanges no raft messages, so another node becomes the leader. It
// asks for no lease, so it is declared lost, and others take over its sessions. It waits where it
// would have to store a vote or a term. Every probeInterval, it checks whether the disk has enough
// space again, and then continues as a follower that is behind. Data that could not be written is
// not in its log: an incomplete entry is removed at once or at the next start. If a sync fails,
// nobody knows what is on the disk, and the node keeps apart until it is restarted.
//
// A slow disk of the leader delays all proposals. A slow disk of a follower delays nothing if a
// majority is faster, except Barriers, which wait for every node.
//
// # Time
//
// Leases, and everything else that one node measures, use monotonic clocks. Times that one node
// stores and another one compares, such as the expiry of messages, use the common time of the
// cluster (clock.go). A node is not up before it knows this time.
//
// # Versions
//
// The nodes also agree on the level of the cluster's formats; see levels.go and package level.
//
// # Snapshots
//
// A snapshot is taken after SnapshotEntries entries or SnapshotBytes bytes of log, and then most of
// the entries that it contains are deleted. While another node catches up, the leader takes no
// snapshot that would delete entries which the node still needs, unless the log has grown by twice
// the sum of SnapshotBytes and the size of the snapshot that the node was sent (catchup.go). For a
// node that answers promptly, the log may always grow by 32 MiB.
//
// Entries and snapshots begin with a version byte, and a snapshot contains the level of the
// cluster. Restore replaces the state of the running state machine. If the entry with a proposal
// reaches this node only as a part of a snapshot, the proposal was applied but its result is
// unknown, and it fails with ErrNotReplicated.
//
// # Commit index
//
// raft tells followers what is committed with the next entry, or after a timeout. Each proposal of
// a follower would have to wait for that. So the transport sends an empty append with the new
// commit index as soon as the leader has applied an entry, unless another entry has carried it
// already.
package raftlog
