package shoal

import (
	"context"
	"io"
	"net/netip"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/operate/backup"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/packets"
)

// Health summarises a [ClusterStatus].
type Health string

// The values of Health.
const (
	// HealthOK: all nodes serve clients.
	HealthOK Health = "ok"
	// HealthDegraded: clients are served, but something needs attention.
	HealthDegraded Health = "degraded"
	// HealthDown: none of the nodes that answer serves clients.
	HealthDown Health = "down"
)

// NodeState says what a node is doing.
type NodeState string

// The states of a node.
const (
	// NodeServing: the node serves clients.
	NodeServing NodeState = "serving"
	// NodeDraining: the node accepts no connections; see Broker.Drain and Broker.UndrainNode.
	NodeDraining NodeState = "draining"
	// NodeNotServing: the node answers but has no lease: it is joining, or sees no majority.
	NodeNotServing NodeState = "not_serving"
	// NodeUnreachable: the node is a member of the cluster, but did not answer.
	NodeUnreachable NodeState = "unreachable"
	// NodeMissing: the node has failed or stopped, and others have its sessions. It is listed until
	// it returns or is removed, by Broker.RemoveNode or by cluster.Config.RemoveLostAfter.
	NodeMissing NodeState = "missing"
	// NodeWitnessing: the node is a witness, has caught up, and is in contact with the leader.
	NodeWitnessing NodeState = "witnessing"
)

// ClusterStatus is the state of all nodes. A broker without a cluster reports one node, whose name
// is "".
type ClusterStatus struct {
	Health Health
	// Problems says in plain English why Health is not HealthOK, and what to do.
	Problems []string
	// Warnings says in plain English what is unsafe or needs attention, although it does not affect
	// Health.
	Warnings  []string
	Clustered bool
	Self      string       // the node that was asked
	Leader    string       // "" if that node knows none
	Majority  int          // how many voters the cluster needs; 0 if that is unknown
	Level     int          // the format level of the cluster; 0 if that is unknown
	Nodes     []NodeStatus // sorted by name
}

// NodeStatus is the state of one node.
type NodeStatus struct {
	Name            string
	State           NodeState
	Reason          string // in plain English, why State is not NodeServing or NodeWitnessing
	Leader          bool
	Voter           bool
	Witness         bool // see cluster.Config.Witness
	ServerReference string
	Attributes      map[string]string // see Node; nil for a missing node
	// MissingSince is when the node was evicted. It is zero for other states, and if the node that
	// was asked has started since.
	MissingSince time.Time

	// Answered reports whether the node has answered. If not, the following fields are zero.
	Answered  bool
	Version   string // see Version
	StartedAt time.Time
	// Time is the node's clock when it read Metrics. Use it to calculate rates. The counters start
	// again at 0 when StartedAt changes.
	Time      time.Time
	RoundTrip time.Duration // of the request; 0 for the node that was asked
	Listeners []string
	// AppliedIndex is the last entry of the replicated log that the node has applied. Lag is how
	// many entries it is behind the node that is furthest ahead.
	AppliedIndex uint64
	Lag          uint64
	Disk         Disk
	StoreFailing bool // the Storage fails, so that messages for persistent sessions are refused
	// Shards has the problem of each shard of a [ShardedStorage] as this node sees it, by the name
	// of the shard: "failing", "full", "slow", or "" for none.
	Shards     map[string]string
	Open       bool // see ClusterReport
	Goroutines int
	HeapBytes  uint64
	Metrics    Metrics
	CPUTime    time.Duration // that the process has used; 0 if that is unknown
}

// ClusterStatus asks all nodes for their state and their [Metrics]. Nodes that do not answer are
// part of the result, not an error. It also works while this node is not serving.
func (b *Broker) ClusterStatus(ctx context.Context) (ClusterStatus, error) {
	return publicResult[ClusterStatus](partsOf(b).inspector.Status(ctx))
}

// DisconnectOptions are the options of [Broker.Disconnect].
type DisconnectOptions struct {
	// ReasonCode is that of the DISCONNECT for an MQTT 5 client. It must be one that a server may
	// send there, and at least 0x80. Default Administrative action (0x98).
	ReasonCode packets.ReasonCode
	Reason     string // the Reason String
	// ServerReference is for Use another server (0x9C) and Server moved (0x9D).
	ServerReference string
}

// Disconnect closes the connection of a client, on whichever node it is, and returns when the
// connection has ended. As after a network failure, the will is published, a persistent session
// stays, and the client may connect again; [Broker.Ban] prevents that.
//
// The errors of this and the other actions on a client are [ErrNoSession], [ErrNotServing],
// [ErrInvalidArgument] and [*UnansweredError]. Disconnect can also return [ErrNotConnected]. If the
// session is moving or failing over, the actions wait for up to 15 seconds. They refuse the system
// sessions with ErrInvalidArgument; see [Broker.DeleteConsumer].
func (b *Broker) Disconnect(ctx context.Context, clientID string, o DisconnectOptions) error {
	inspector := partsOf(b).inspector
	return inspectError(inspector.Disconnect(ctx, clientID, inspect.DisconnectOptions(o)))
}

// DeleteSession disconnects a client with Administrative action (0x98) and ends its session, as if
// it had expired: the subscriptions and messages are deleted, a will is published, and messages of
// shared groups go to other members. It returns when the deletion is stored. It waits for the hooks
// of the client's connection, so these must call it on another goroutine. The session may be on any
// node.
func (b *Broker) DeleteSession(ctx context.Context, clientID string) error {
	return inspectError(partsOf(b).inspector.DeleteSession(ctx, clientID))
}

// ClearQueue drops the messages that wait in a session, with the reason [DropCleared], and returns
// their number when that is stored. Messages in flight stay if the client is connected or their QoS
// is 2, because the protocol requires that their exchange is completed. The session may be on any
// node.
func (b *Broker) ClearQueue(ctx context.Context, clientID string) (dropped int, err error) {
	return publicResult[int](partsOf(b).inspector.ClearQueue(ctx, clientID))
}

// SubscribeClient adds a subscription to the session of a client, connected or not, or replaces the
// one with the same TopicFilter. It returns when the subscription is stored and active on all
// nodes. The client gets retained messages as after a SUBSCRIBE. The TopicFilter must include the
// client's mount point.
//
// No hook is called. The limits apply, and so does the [Authorizer], which would otherwise suspend
// the subscription at its next check: a refusal is an [*Error]. For a disconnected client, it is
// asked when the client returns.
func (b *Broker) SubscribeClient(ctx context.Context, clientID string, s packets.Subscription,
) error {
	if err := partsOf(b).program.CheckSubscription(s.TopicFilter); err != nil {
		return inspectError(err)
	}
	return inspectError(partsOf(b).inspector.Subscribe(ctx, clientID, s))
}

// UnsubscribeClient ends a subscription of a client, and reports whether there was one. It returns
// when that is stored. Messages that are already queued stay. The client is not told, and no hook
// is called. The session may be on any node.
func (b *Broker) UnsubscribeClient(ctx context.Context, clientID, filter string,
) (found bool, err error) {
	return publicResult[bool](partsOf(b).inspector.Unsubscribe(ctx, clientID, filter))
}

// DeleteRetained deletes the retained messages that match a TopicFilter, on all nodes, and returns
// their number when that is stored. Subscribers get no message. After an error, some messages may
// remain, and deleted counts those that are known to be gone.
func (b *Broker) DeleteRetained(ctx context.Context, filter string) (deleted int, err error) {
	deleted, err = partsOf(b).inspector.DeleteRetained(ctx, filter)
	return deleted, inspectError(err)
}

// DrainNode is [Broker.Drain] on a node of the cluster, which may be this one, and waits for it.
// The node accepts no connections until [Broker.UndrainNode] or a restart. "" names a broker
// without a cluster. Unlike Drain, it leaves the listeners that the application has made open,
// since it could not open them again, and closes each connection that they accept. It also works
// while this node is not serving.
func (b *Broker) DrainNode(ctx context.Context, node string, o DrainOptions) error {
	return inspectError(partsOf(b).inspector.Drain(ctx, node, o.Rate))
}

// UndrainNode makes a drained node accept connections again, and ends a drain that is under way.
// The clients that have left stay where they are; [Broker.Rebalance] brings some back. It does
// nothing if the node is not drained. It also works while this node is not serving.
//
// If a listener cannot be opened again, the node stays drained, and the [*Error] says why.
func (b *Broker) UndrainNode(ctx context.Context, node string) error {
	return inspectError(partsOf(b).inspector.Undrain(ctx, node))
}

// RemoveNode removes a node that has failed or stopped from the cluster, so that it no longer
// counts for the majority and is no longer listed as missing. It waits for up to 15 seconds for a
// leader, and until the node is evicted. If the node starts again, it joins like a new one.
//
// The errors are [ErrUnknownNode], [ErrNodeRunning], and errors.ErrUnsupported if the [Cluster] is
// not a [NodeRemover].
func (b *Broker) RemoveNode(ctx context.Context, node string) error {
	return inspectError(partsOf(b).inspector.RemoveNode(ctx, node))
}

// RebalanceOptions are the options of [Broker.Rebalance]. The zero value has the defaults.
type RebalanceOptions struct {
	// Rate is the maximum number of connections that are closed per second, in the whole cluster.
	// Default 100.
	Rate int
	// DryRun only returns the plan.
	DryRun bool
}

// RebalanceStatus describes a rebalance, or the plan for one.
type RebalanceStatus struct {
	Running bool
	// Even reports whether the fullest and the emptiest node differ by at most a tenth of the
	// average, or by one client.
	Even bool
	// Summary says in plain English what is planned, how far it is, or why it has ended.
	Summary string
	// Node leads the rebalance. If it stops, the rebalance ends and is forgotten.
	Node      string
	StartedAt time.Time // zero for a plan, and if there has been no rebalance
	EndedAt   time.Time
	Rate      int
	// Disconnected counts the connections that were closed. Remaining is how many more must be
	// closed if each client goes where it is sent.
	Disconnected int
	Remaining    int
	Nodes        []RebalanceNode // those that take part, sorted by name
}

// RebalanceNode has the numbers of connected clients of one node.
type RebalanceNode struct {
	Name         string
	Before       int
	Connected    int
	Target       int
	Disconnected int // by the rebalance
}

// Rebalance starts to even out the numbers of clients on the nodes that serve, and returns at once.
// Nodes with too many close connections, first those of persistent sessions. MQTT 5 clients get Use
// another server (0x9C), with the Server Reference of a node that has too few. As after
// [Broker.Disconnect], wills are published, and sessions follow their clients.
//
// No client is disconnected twice. Bridges, including other brokers that identify themselves as
// bridges, and clients in the process or on a Unix socket are never disconnected. The rebalance
// ends when the nodes are even, when the clients come back to the nodes that they have left, when
// none is left to try, or when a node starts or stops serving. Drained nodes take no part, and a
// node at a limit gets no clients. If clients reconnect to the nodes in turn or at random, it takes
// several rounds, which may disconnect most clients.
//
// The error is an [*Error] if a rebalance is running, an [*UnansweredError] if a node does not
// answer, and errors.ErrUnsupported without a cluster.
func (b *Broker) Rebalance(ctx context.Context, o RebalanceOptions) (RebalanceStatus, error) {
	if err := b.refuseOnWitness(); err != nil {
		return RebalanceStatus{}, err
	}
	return publicResult[RebalanceStatus](partsOf(b).inspector.Rebalance(ctx, o.Rate, o.DryRun))
}

// RebalanceStatus describes the rebalance that is running, or else the last one, whichever node
// leads it. It also works while this node is not serving.
func (b *Broker) RebalanceStatus(ctx context.Context) (RebalanceStatus, error) {
	return publicResult[RebalanceStatus](partsOf(b).inspector.RebalanceStatus(ctx, false))
}

// StopRebalance ends the rebalance that is running, if there is one, and describes it. Clients stay
// where they are. After an [*UnansweredError], that node may still lead one. It also works while
// this node is not serving.
func (b *Broker) StopRebalance(ctx context.Context) (RebalanceStatus, error) {
	return publicResult[RebalanceStatus](partsOf(b).inspector.RebalanceStatus(ctx, true))
}

// Ban describes which clients a ban excludes: those with one ClientID, one principal, or an
// address in one network. Exactly one of the three fields must be set.
type Ban struct {
	ClientID string
	// Principal is the Name of a Principal. Clients that send it as their User Name are refused
	// without calling the Authenticator.
	Principal string
	// Address is the network of the clients, for example netip.MustParsePrefix("192.0.2.0/24").
	// A single address is a network with all bits. Connections without an IP address, such as
	// those of Unix sockets and of Broker.Dial, are never banned by their address.
	Address netip.Prefix
	// Until is the time at which the ban ends. The zero value means never, and so does a time
	// after the year 2262.
	Until time.Time
	// Reason is the Reason String that MQTT 5 clients get.
	Reason string
}

// Ban bans clients. It disconnects those that are connected, with Administrative action (0x98),
// and refuses them with Banned (0x8A) when they connect again. Their sessions are kept. The ban
// replaces an earlier one for the same clients.
//
// In a cluster the ban is in effect on all nodes when Ban returns nil. A node that is starting or
// cut off accepts no client, and sends no message, until it has all bans. Bans survive a restart
// if sessions do. There can be at most 100,000 bans; further ones fail with Quota exceeded
// (0x97).
func (b *Broker) Ban(ctx context.Context, ban Ban) error {
	_, err := partsOf(b).engine.Bans().Change(ctx, bans.Ban(ban), false)
	return publicError(err)
}

// Unban removes the ban of the same clients, and reports whether there was one. It ignores Until
// and Reason. Like Ban, it acts on the whole cluster.
func (b *Broker) Unban(ctx context.Context, ban Ban) (found bool, err error) {
	found, err = partsOf(b).engine.Bans().Change(ctx, bans.Ban(ban), true)
	return found, publicError(err)
}

// Bans returns the bans that are in effect, in a fixed order, as this node knows them. While it
// does not serve, they may be old or missing; [Broker.BansPage] returns an error then.
func (b *Broker) Bans() []Ban {
	active := partsOf(b).engine.Bans().InEffect()
	list := make([]Ban, len(active))
	for i, ban := range active {
		list[i] = Ban(ban)
	}
	return list
}

// The errors of [Broker.Restore] and [CheckBackup]. They are wrapped.
var (
	// ErrInvalidBackup means that the data is not a backup, or is truncated, damaged or of a later
	// version. The text says which.
	ErrInvalidBackup = backup.ErrInvalid
	// ErrNotEmpty means that the broker has persistent sessions, retained messages or bans.
	ErrNotEmpty = backup.ErrNotEmpty
)

// BackupOptions are the options of [Broker.Backup], [Broker.Restore] and [CheckBackup].
type BackupOptions struct {
	// Progress gets the counts of what has been written or read so far, a few times a second and
	// on the caller's goroutine. It may be nil.
	Progress func(BackupSummary)
	// TempDir is the directory in which Restore keeps a copy of the backup while it runs, unless
	// the reader is an [io.ReaderAt] and an [io.Seeker], such as a file. Default: [os.TempDir].
	TempDir string

	// Tables makes Restore take only the tables with these names, such as "shoal.users" for the
	// built-in users and "shoal.rules" for the stored rules. The broker may then have any data and
	// clients. A list that is empty and not nil is an error.
	Tables []string
	// Replace makes Restore delete the records of the tables that are not in the backup. Unless
	// Tables is set, Restore also starts by deleting all persistent sessions, retained messages and
	// bans. The sessions of bridges and durable subscriptions stay. The clients of the other
	// sessions, and those of the backup, are disconnected.
	Replace bool
	// KeepSessions lets Restore add the backup to a broker that is not empty. The sessions and
	// retained messages that it has stay, and those of the backup for the same ClientIDs and topics
	// are left out.
	KeepSessions bool
}

// BackupSummary says what a backup contains.
type BackupSummary struct {
	Began         time.Time // when the backup began
	Sessions      int       // persistent sessions
	Subscriptions int       // of these sessions
	Messages      int       // queued or in flight; a message counts once for each session
	Wills         int
	Retained      int
	Bans          int
	Records       int   // of tables
	Bytes         int64 // the size of the backup
	// Origin says where the backup was made, in plain English. An old backup may not say.
	Origin string
	Users  int // built-in ones, among Records
	Rules  int // stored ones, among Records
	// Names counts the users, groups, rules and sessions in plain English, and names a few.
	Names string
	// Others describes, as Names does, what Restore has found in the broker and not in the backup.
	// With Replace, Restore has deleted that data. Others is "" if there was none.
	Others string
	// Resumed counts the suspended or deleted tenants that Restore has reactivated, and names
	// a few of them.
	Resumed string
}

func (o BackupOptions) progress() func(backup.Summary) {
	if o.Progress == nil {
		return nil
	}
	return func(s backup.Summary) { o.Progress(BackupSummary(s)) }
}

// Backup writes the persistent sessions, wills, retained messages, bans and tables to w, in a
// cluster those of all nodes. Clients are served meanwhile, however slow w is.
//
// The backup has every message that was acknowledged before the call, unless its recipient has
// received it by the time that its session is copied. Later changes may be included or not;
// docs/backup.md has the details. If Backup cannot ensure this, for example because a node fails
// meanwhile, it returns an error, and what it has written is not a valid backup.
//
// It also fails if a node is silent for 30 s, if shared groups redeliver more than 256 MiB on one
// node meanwhile, or if a session moves while messages wait behind its retained messages. At most
// four backups run at a time. A payload of 256 bytes or more is written once, unless more than
// 262,144 others lie between its occurrences.
func (b *Broker) Backup(ctx context.Context, w io.Writer, o BackupOptions) (BackupSummary, error) {
	if w == nil {
		return BackupSummary{}, errs.Invalidf("shoal: Backup: the writer is nil")
	}
	if err := b.refuseOnWitness(); err != nil {
		return BackupSummary{}, err
	}
	s, err := partsOf(b).backups.Take(ctx, w, o.progress())
	return BackupSummary(s), publicError(err)
}

// Restore reads a backup from r, and returns when the broker has stored its contents. The broker,
// or its cluster, must be running and, unless o says otherwise, empty; or else the error is
// [ErrNotEmpty]. Its Storage and its number of nodes may differ from those of the backup. Its
// tables may have records; those of the backup replace them where the keys are the same, and get
// new versions. A restore that fails after its first change is among the Problems of
// [Broker.ClusterStatus] until another one succeeds.
//
// Restore reads and checks all of r before it changes anything, and then reads the queues again, a
// few megabytes at a time; see [BackupOptions.TempDir]. From then on, it does not stop when ctx
// ends. The sessions come back as after a crash: their
// clients are disconnected, and wills are published after their delays. Meanwhile CONNECTs wait on
// all nodes, for up to Limits.ConnectTimeout, unless o has Tables. See also [WithRestore].
func (b *Broker) Restore(ctx context.Context, r io.Reader, o BackupOptions) (BackupSummary, error) {
	if r == nil {
		return BackupSummary{}, errs.Invalidf("shoal: Restore: the reader is nil")
	}
	if err := b.refuseOnWitness(); err != nil {
		return BackupSummary{}, err
	}
	s, err := partsOf(b).backups.Restore(ctx, r, &backup.RestoreOptions{
		Progress: o.progress(), TempDir: o.TempDir, Tables: o.Tables, Replace: o.Replace,
		KeepSessions: o.KeepSessions, Inspector: partsOf(b).inspector,
	})
	return BackupSummary(s), publicError(err)
}

// CheckBackup reads r to its end, and returns [ErrInvalidBackup] unless it is a complete backup
// that this version can restore.
func CheckBackup(ctx context.Context, r io.Reader, o BackupOptions) (BackupSummary, error) {
	s, err := backup.Check(ctx, r, o.progress())
	return BackupSummary(s), err
}

// Metrics are counters since the start of the broker, and current values. In a cluster they
// describe this node only.
type Metrics struct {
	// Connections and clients.
	ConnectionsAccepted uint64
	ConnectionsOpen     int
	ConnectionsMaximum  int    // highest value of ConnectionsOpen
	ClientsAccepted     uint64 // connections whose CONNECT was accepted
	// ConnectionsFailed counts connections that have ended with an error. Its keys are
	// tls_handshake, websocket_upgrade, connect_timeout, protocol_error, keep_alive, write_timeout
	// and taken_over.
	ConnectionsFailed map[string]uint64

	// Sessions. The first three numbers leave out the system sessions.
	Sessions             int
	SessionsOffline      int    // sessions of disconnected clients
	SessionsExpired      uint64 // sessions that ended because their client did not return in time
	SessionSubscriptions int    // subscriptions of all clients
	Subscriptions        int    // those of clients and the program, a shared group counted once
	QueuedBytes          int64  // size of the messages in the queues, those in flight included
	BacklogBytes         int64  // size of the queued messages on disk; see WithBacklogLimit
	BacklogLimit         int64  // its present limit; 0 if there is none, 1 if the store is full
	// QueuedMessages is the number of these messages, and LongestQueue that in the longest queue.
	// With very many sessions, they may be up to 30 s old.
	QueuedMessages int
	LongestQueue   int
	// FullestQueue is the highest fraction of its limit, in messages or bytes, that any queue uses.
	FullestQueue float64

	// Retained messages.
	RetainedMessages int
	RetainedBytes    int64

	// The records of all tables, and their size; see WithTableLimit.
	TableRecords int
	TableBytes   int64

	// Traffic with clients.
	PacketsReceived      uint64 // packets of all types
	PacketsSent          uint64
	BytesReceived        uint64 // size of these packets
	BytesSent            uint64
	MessagesReceived     uint64 // PUBLISH packets
	PublishesSent        uint64 // PUBLISH packets, including those that were sent again
	PublishBytesReceived uint64 // size of the PUBLISH packets
	PublishBytesSent     uint64

	// Messages that were routed.
	MessagesDelivered uint64 // to sessions of this node, counted once per session
	MessagesForwarded uint64 // to other nodes
	MessagesFromNodes uint64 // from other nodes
	MessagesHeldBack  uint64 // acknowledged late because a queue was full; see QueueWait
	HeldBack          int    // messages whose acknowledgement is delayed now
	WaitingPublishers int    // clients, bridges and calls of Publish that wait for space
	// ExchangesOpen is the number of QoS 2 messages and wills in a cluster that may still be
	// published again. It falls to 0 when all publishers are connected and have their answers.
	ExchangesOpen int

	// Dropped counts dropped messages by reason. DropEventsLost counts events that were not
	// reported; see DropObserver.
	Dropped        map[DropReason]uint64
	DropEventsLost uint64
	// PublishesRefused is the part of Dropped that is not a loss: the publisher got an error or no
	// acknowledgement, and can send the message again. Each attempt counts.
	PublishesRefused map[DropReason]uint64

	// MemoryUsed and MemoryLimit are 0 without a limit; see WithMemoryLimit.
	MemoryUsed  uint64 // memory of the process in bytes
	MemoryLimit uint64

	// Refused counts requests that were refused because of a limit. Its keys are sessions,
	// subscriptions, queued_bytes, retained_messages and retained_bytes (see TotalLimits),
	// memory (WithMemoryLimit), topic and user_properties (Limits), and user_connections
	// (ClientLimits).
	Refused map[string]uint64

	Latency Latencies
}

// Latencies has histograms of the latency on this node. For each connection, at most one message in
// 10 ms is timed in each direction.
type Latencies struct {
	// Acknowledge is the time from a PUBLISH to its PUBACK or PUBREC.
	Acknowledge Histogram
	// Deliver is the time from the arrival of a message at this node until it is written to a
	// subscriber that was connected then. It includes the time in the subscriber's queue.
	Deliver Histogram
	// Commit is the time in which the Storage or the replicated log stores changes of sessions.
	Commit Histogram
	// Login is the time from a CONNECT to its CONNACK, whether the client is accepted or not.
	Login Histogram
}

// HistogramBuckets is the number of buckets of a [Histogram].
const HistogramBuckets = 20

// Histogram counts durations.
type Histogram struct {
	// Counts has the number of durations in each bucket: those up to its bound that are not in an
	// earlier one. See HistogramBounds.
	Counts [HistogramBuckets]uint64
	Sum    time.Duration
}

// HistogramBounds returns the upper bounds of the buckets, from 25 µs to a minute. The last bucket
// has none.
func HistogramBounds() []time.Duration { return slices.Clone(metrics.Bounds[:]) }

// Count returns the number of durations.
func (h Histogram) Count() (n uint64) {
	for _, c := range h.Counts {
		n += c
	}
	return n
}

// Add returns the durations of both histograms, such as those of two nodes.
func (h Histogram) Add(o Histogram) Histogram {
	for i, c := range o.Counts {
		h.Counts[i] += c
	}
	h.Sum += o.Sum
	return h
}

// Sub returns the durations since an earlier state of the histogram. It returns h if the counts
// have started again since.
func (h Histogram) Sub(earlier Histogram) Histogram {
	since := Histogram{Sum: h.Sum - earlier.Sum}
	for i, c := range earlier.Counts {
		if c > h.Counts[i] {
			return h
		}
		since.Counts[i] = h.Counts[i] - c
	}
	return since
}

// Quantile estimates the duration that the share q of all durations does not exceed, such as 0.99.
// It is 0 for an empty histogram, and at most the last bound.
func (h Histogram) Quantile(q float64) time.Duration {
	if h.Count() == 0 {
		return 0
	}
	rank := min(max(q, 0), 1) * float64(h.Count())
	lower := time.Duration(0)
	for i, upper := range metrics.Bounds {
		n := float64(h.Counts[i])
		if n > 0 && rank <= n {
			return lower + time.Duration(float64(upper-lower)*rank/n)
		}
		rank, lower = rank-n, upper
	}
	return lower
}

// Metrics returns the current metrics of this node. It may be called at any time.
func (b *Broker) Metrics() Metrics {
	return reshape.To[Metrics](partsOf(b).engine.Metrics())
}
