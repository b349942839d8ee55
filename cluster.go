package shoal

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"time"
)

// Node describes one node of a cluster.
type Node struct {
	// Name is unique in the cluster and stays the same over restarts.
	Name string
	// Incarnation is different at every start of the node, and normally greater than before. If
	// the clock of the node was set back, the cluster replaces the value by a greater one.
	Incarnation uint64
	// ServerReference is the address at which MQTT clients reach this node ("host:port"). It
	// may be empty. Other nodes send it to MQTT 5 clients that they refuse or disconnect.
	ServerReference string
	// Attributes is information about the node for the other nodes, such as the addresses of
	// its listeners. All names and values together may have at most 400 bytes, because they
	// travel in gossip packets.
	Attributes map[string]string
}

// AttributeRun is the name of the Attribute that identifies one run of the broker. When the
// broker replays the replicated log after a restart, it uses the value to recognise which
// entries are about an earlier run. The value is a number in letters and digits.
const AttributeRun = "run"

// AttributeSessions is the name of the Attribute that says where a node stores persistent
// sessions: [SessionsInLog] or [SessionsInStore]. All nodes of a cluster must use the same
// place; StateMachine.Admits checks it.
//
// The broker sets the attribute, unless Cluster.Self has it as [SessionsNone]. The node is then a
// witness. A Replicator calls neither Admits, NodeUp nor NodeDown for a witness, on any node.
const AttributeSessions = "sessions"

// The values of AttributeSessions.
const (
	SessionsInLog   = "replicated log" // the node has no Storage
	SessionsInStore = "shared store"   // the node has a FencedStorage
	SessionsNone    = "none"           // the node is a witness; see cluster.Config.Witness
)

// Cluster connects the broker to the other nodes. It describes this node, finds the others
// ([Discovery]) and replicates commands to them ([Replicator]). Use the implementation in
// package cluster. To combine a Discovery and a Replicator of your own, embed both in a struct
// that has the method Self.
type Cluster interface {
	// Self returns the description of this node, or an error if the configuration is wrong. It
	// does no I/O. The broker calls it in New and again after Start. Attributes that are known
	// only after Start, such as the ports of listeners, may be missing in the first call.
	Self() (Node, error)
	Discovery
	Replicator
}

// Discovery is for authors of cluster drivers: it finds the nodes of the cluster. Package
// cluster/discovery has implementations that use a static list and DNS; package cluster uses gossip
// by default. Package cluster/discovery/discoverytest tests an implementation.
type Discovery interface {
	// Run announces this node to the others, and calls update with all live nodes, this one
	// included, whenever that set changes. It must not call update concurrently, nor modify a
	// slice that it has passed to update. When ctx ends, Run leaves the cluster and returns
	// nil. It returns an error only if it cannot start.
	//
	// The broker calls Run after Replicator.Start, so that self has the addresses of the
	// Replicator's listeners as Attributes. An implementation for cluster.Config.Discovery has
	// to do less; see there.
	Run(ctx context.Context, self Node, update func(live []Node)) error
}

// Replicator is for authors of cluster drivers: it replicates a log of commands to all nodes, and
// sends messages from node to node in order. Package cluster/replicatortest tests an
// implementation.
//
// After Start has returned, all methods may be called on any goroutine, also concurrently.
type Replicator interface {
	// Start binds the listeners and starts to take part in the cluster. It does not wait for
	// other nodes or for a leader. ctx limits the time of Start only. A wrapper of package cluster
	// must pass on ctx, or a context derived from it; see docs/extending.md.
	Start(ctx context.Context, self Node, sm StateMachine) error

	// SetPeers receives the full set of live nodes from the Discovery, this one included. A node
	// that is missing there is only suspected to have failed. The cluster evicts it when its lease
	// has expired.
	SetPeers(live []Node)

	// Propose appends cmd to the replicated log and waits until cmd is committed and applied on
	// this node. It returns the result of StateMachine.Apply. Commands of one node are applied
	// in the order in which they were proposed, and each exactly once, even if the leader
	// changes.
	//
	// The error wraps ErrNotReplicated, or is the error of ctx. After an error the command may
	// still have been applied, or may be applied later. If the error also matches ErrResultUnknown,
	// the command was applied, but its result is unknown because this node received it as part of a
	// snapshot.
	Propose(ctx context.Context, cmd []byte) (any, error)

	// ProposeAsync is Propose without waiting. It never blocks. Commands are appended in the
	// order of the calls. The Replicator calls done, which may be nil, on another goroutine.
	// The caller must not modify cmd afterwards.
	ProposeAsync(cmd []byte, done func(result any, err error))

	// ProposeStable is ProposeAsync with a stricter condition: the command is committed only
	// when it, and everything before it, is on the disks of a majority of the nodes. For other
	// commands it is enough that a majority has them where they survive the end of the process
	// (in the file cache of the operating system), or in memory on nodes without a disk.
	ProposeStable(cmd []byte, done func(result any, err error))
	// Stable reports whether this node keeps its log on disk. It may be called before Start.
	Stable() bool

	// Barrier waits until every node that may be serving clients has applied all commands that
	// were applied on this node when Barrier was called. It waits for a node that does not
	// answer only until the lease of that node has expired.
	Barrier(ctx context.Context) error

	// Forward sends a batch to a node and returns at once. Batches for the same node arrive in
	// the order of the calls. The Replicator calls done exactly once:
	//
	//   - with nil, or with a *HeldBack (see StateMachine.Receive), when the node has accepted
	//     the batch,
	//   - with an error when the node will never accept it: ErrNodeLost (wrapped), ErrClosed,
	//     or the error with which the node refused it.
	//
	// If a node fails, the batches that it has not accepted fail in their order. The Replicator
	// drops no batch, so the caller must limit how many are outstanding. It keeps batch until it
	// calls done.
	//
	// done is called on a goroutine of the Replicator, never during the call of Forward,
	// because the caller may hold a lock that done takes. done must not block.
	//
	// Before Start and after Close, Forward returns false and does not call done.
	Forward(node string, batch []byte, done func(error)) bool

	// Call sends a request to a node and returns its response (see StateMachine.Serve).
	Call(ctx context.Context, node string, request []byte) ([]byte, error)

	// Serving reports whether this node holds a lease, and so may serve clients. The broker
	// calls it for every message, so it must be fast.
	Serving() bool

	// Close releases the lease, leaves the cluster and releases all resources, within a limited
	// time. It may be called more than once.
	Close() error
}

// Yielder is for authors of Replicator drivers: an optional interface of a [Replicator] that has a
// leader.
type Yielder interface {
	// Yield transfers the leadership to another node, so that the cluster need not elect a
	// leader when this node stops. It returns when another node is the leader, and at once if
	// this node is not. The broker calls it when it starts to drain, perhaps more than once.
	Yield(ctx context.Context) error
}

// LogTaker is for authors of Replicator and Discovery drivers: an optional interface of a [Cluster]
// that uses the logger of the broker.
type LogTaker interface {
	// TakeLogger receives the logger of the broker. New calls it.
	TakeLogger(l *slog.Logger)
}

// CommandLimiter is for authors of Replicator drivers: an optional interface of a [Replicator] that
// limits the size of commands.
type CommandLimiter interface {
	// MaxCommand returns the size of the largest command that Propose accepts, in bytes. Since
	// a message must fit into one command, the broker lowers Limits.MaximumPacketSize
	// accordingly. MaxCommand may be called before Start.
	MaxCommand() int
}

// Timekeeper is for authors of Replicator drivers: an optional interface of a [Replicator] that
// provides a common clock. Without it, the clocks of all nodes should be synchronised.
type Timekeeper interface {
	// Now returns the common time of the cluster, which advances steadily even if the clock of
	// a node is changed. The broker uses it for the expiry of messages, sessions and wills. Now
	// must be fast, and may be called before Start.
	Now() time.Time
}

// Reporter is for authors of Replicator drivers: an optional interface of a [Replicator] that knows
// more about the cluster than its members. Without it, [Broker.ClusterStatus] shows no leader and
// no missing nodes, a failover takes longer the more clients are offline, and the broker proposes
// only commands that the previous release understands. A wrapper of package cluster has the format
// level of that package in any case.
//
// For a new cluster, FormatLevel may return the level of this version as a constant. To raise it
// after an upgrade, use an entry of the log, so that all nodes change at the same position.
type Reporter interface {
	// FormatLevel returns the newest format level that all nodes support, including those that are
	// offline. It is at least 1, and never decreases. It must be fast, and may be called before
	// Start and during StateMachine.Apply.
	//
	// The StateMachine calls it while it applies an entry, also before Start has returned. All
	// nodes must get the same result for the same entry.
	FormatLevel() int
	// Report describes the cluster as this node sees it, without asking other nodes.
	Report() ClusterReport
}

// ClusterReport is the result of [Reporter].Report.
type ClusterReport struct {
	Leader   string // "" if this node knows none
	Majority int    // how many voters the cluster needs
	// Nodes are all nodes that belong to the cluster, including those that have failed or stopped.
	Nodes        []NodeReport
	AppliedIndex uint64 // of the last log entry that this node has applied
	Reason       string // why this node does not serve clients, in plain English; it may be ""
	Disk         Disk   // of this node
	// Open is set if anybody on another machine can use this node's cluster ports.
	Open bool
	// Problem describes, in plain English, a misconfiguration that keeps another node from joining
	// this one, such as a wrong secret, or reports a slow disk. It is "" if this node knows of
	// none.
	Problem string
	// Warning is a sentence about this node for the cluster status, or "". It includes the node's
	// name. For example, it may say that a log entry took a long time.
	Warning string
}

// NodeReport describes a node in a [ClusterReport].
type NodeReport struct {
	// Node has only the Name if the node is not a member at present, and AttributeSessions if it is
	// known to be a witness.
	Node  Node
	Voter bool
	Level int // the newest format level that the node supported when it last joined; else 0
}

// Disk describes where a node keeps the replicated log, or where a single broker keeps its store.
// It is zero if that is not a local disk.
type Disk struct {
	// TotalBytes and FreeBytes describe the file system. They are 0 where that is unknown.
	TotalBytes uint64
	FreeBytes  uint64
	Fault      string // why the replicated log cannot be written; "" if it can
}

// NodeRemover is for authors of Replicator drivers: an optional interface of a [Replicator] that
// waits for nodes that are offline. [Broker.RemoveNode] needs it.
type NodeRemover interface {
	// Remove makes the cluster forget a node that is not running. It tries until ctx ends.
	Remove(ctx context.Context, node string) error
}

// HeldBack is for authors of Replicator drivers: an error that signals backpressure, not a failure.
// The receiving node has accepted a batch, but queues of its clients are full. The broker then
// delays the acknowledgements to the publishers by the given time, which slows them down. A
// Replicator that reports nil instead loses no message, but does not slow down publishers.
type HeldBack struct{ For time.Duration }

// Error implements error.
func (e *HeldBack) Error() string { return fmt.Sprintf("accepted; queues are full for %v", e.For) }

// StateMachine is for authors of Replicator drivers: it is the broker as its [Replicator] sees it.
// The Replicator calls its methods: with the commands of the replicated log, with changes of the
// cluster's membership, and with batches and requests of other nodes.
type StateMachine interface {
	// Apply applies one committed command and returns its result. Every node calls it for the
	// same commands in the same order, on one goroutine. It is deterministic: the result
	// depends only on the arguments and on the earlier calls. index is the position in the log;
	// several commands may have the same one. node is the node that proposed the command. Apply
	// does not keep cmd.
	Apply(index uint64, node string, cmd []byte) any

	// Admits returns an error if a node cannot be a member of this cluster, for example because
	// it stores sessions in another place. Like Apply it is deterministic, so that all nodes
	// come to the same answer. The Replicator calls it on the goroutine of Apply before each
	// NodeUp, and omits the NodeUp if there is an error. It may also call it earlier, on any
	// goroutine, to tell the node why it cannot join.
	Admits(node Node) error

	// NodeUp reports that a node has become a member of the cluster. NodeDown reports that it was
	// evicted or has left. successor is the name of a node that remains; the broker distributes the
	// sessions of the evicted node among the remaining nodes, or gives all of them to successor.
	// All nodes call NodeUp and NodeDown at the same position in the order of commands, on the
	// goroutine of Apply.
	//
	// A NodeUp with a new incarnation of a node that is already a member means that the node
	// has restarted. The new incarnation takes over the sessions of the earlier one.
	//
	// A node may be called with its own NodeDown, after the cluster could not reach it for a
	// while. Its sessions then belong to other nodes. None of the commands that it has proposed
	// until that call returns is applied afterwards.
	//
	// Forward fails with ErrNodeLost only after the call of NodeDown, or of NodeUp with a new
	// incarnation, has returned.
	NodeUp(index uint64, node Node)
	NodeDown(index uint64, node Node, successor string)

	// Snapshot returns a function that writes the current state. Snapshot is called on the
	// goroutine of Apply and must be fast. The function is called later, concurrently with
	// Apply, and writes the state as it was at the time of Snapshot.
	Snapshot() (write func(w io.Writer) error, err error)

	// Restore replaces the state by one that Snapshot wrote, on this or another node, perhaps with
	// an earlier version of the broker. It is called on the goroutine of Apply. If this node was a
	// member before, it is no longer one: the Replicator applies none of its earlier commands after
	// Restore, and calls NodeUp for it again.
	Restore(r io.Reader) error

	// Receive accepts a batch that another node has sent with Forward. It is called in the order of
	// the Forward calls, on one goroutine for each sending node. The state machine keeps batch.
	// Receive blocks while this node has no lease, at the longest until the node is evicted or the
	// broker stops. So the renewal of the lease must not wait for it.
	//
	// It calls accepted once, perhaps later and on another goroutine: with nil when every matching
	// session has the messages of the batch, or with a *HeldBack if their publishers should also be
	// slowed down. If this node leaves, or is evicted, before it has accepted the batch, it never
	// calls accepted; at the sender the batch then fails with ErrNodeLost.
	Receive(node string, batch []byte, accepted func(error))

	// Serve answers a Call of another node. It may be called concurrently.
	Serve(ctx context.Context, node string, request []byte) ([]byte, error)

	// ServingChanged reports that the lease of this node has started (true) or ended (false). Every
	// end is reported, even if the lease has started again by then: the broker waits for the next
	// call after Serving has returned false. ServingChanged must not block.
	ServingChanged(serving bool)
}

// WithServerReferences chooses the Server Reference for a client that this node sends to another
// one. The function of receives the name of the client's listener, as in [ClientInfo], and a node
// that has a ServerReference. It returns the address of the corresponding listener of that node, or
// "" if there is none; the nodes can tell each other in their Attributes. It must not block.
//
// By default, the ServerReference of a node is for the clients of the listener with that port. If
// both nodes have the same port there, clients of other listeners get the other node's host with
// the port that they use now, and otherwise no Server Reference.
func WithServerReferences(of func(listener string, other Node) string) Option {
	return func(c *config) { c.serverReferenceOf = of }
}
