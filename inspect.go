package shoal

import (
	"context"
	"iter"
	"net/netip"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/packets"
)

// The errors of the methods that inspect and change clients and nodes. They are wrapped.
var (
	// ErrInvalidArgument means that a query, a cursor or an option is wrong. The text says which.
	ErrInvalidArgument = errs.ErrInvalidArgument
	// ErrNoSession means that no node has a session with the ClientID.
	ErrNoSession = errs.ErrNoSession
	// ErrNotConnected means that the client has a session, but no connection.
	ErrNotConnected = errs.ErrNotConnected
	// ErrUnknownNode means that the cluster has no node with the name.
	ErrUnknownNode = errs.ErrUnknownNode
	// ErrNodeRunning means that a node cannot be removed, because it is running.
	ErrNodeRunning = errs.ErrNodeRunning
)

// Paging selects one page of a list. The zero value selects the first 100 items.
type Paging struct {
	// Cursor is Page.Next of the previous page, or "" for the first page. It is safe in a URL, does
	// not expire, and works on any node. Use it with the same query.
	Cursor string
	// Limit is the most items on the page. Default 100; more than 1,000 count as 1,000.
	Limit int
}

// Page is a part of a list. A list is not a snapshot: an item that exists from the first page to
// the last is on exactly one of them, and others may or may not be. Only a session that moves to
// another node between the answers of the two can be missed.
type Page[T any] struct {
	// Items may be fewer than Paging.Limit even if more follow: if they are large, or if a search
	// has taken two seconds.
	Items []T
	// Next is the cursor of the next page, or "" if this is the last one.
	Next string
	// Unanswered are the nodes whose items are missing. The following pages do not ask them again.
	// Nodes that the cluster has evicted are not among them, since others have their sessions.
	Unanswered []Unanswered
}

// Unanswered names a node that could not be asked, or did not answer in time: within a second for
// a page, and within two for a question about one client.
type Unanswered struct {
	Node   string
	Reason string // in plain English
}

// UnansweredError means that a result is incomplete or unknown, because nodes did not answer. An
// iterator yields it after the items of the other nodes. An action may have taken effect.
type UnansweredError struct{ Nodes []Unanswered }

// Error implements error.
func (e *UnansweredError) Error() string {
	return new(reshape.To[inspect.UnansweredError](*e)).Error()
}

// ClientState says whether the client of a session is connected.
type ClientState string

// The states of a client.
const (
	ClientConnected    ClientState = "connected"
	ClientDisconnected ClientState = "disconnected"
	ClientEnded        ClientState = "ended" // only with ClientOptions.Ended
)

// ClientQuery selects clients. A client must match all fields that are set.
type ClientQuery struct {
	Prefix  string       // the ClientID begins with it; unlike the others, it needs no search
	Search  string       // the ClientID, the user or the address contains it, in any case
	User    string       // equal to Client.User
	Address netip.Prefix // the network of Client.Address; a single address has all bits
	Node    string
	State   ClientState
	// MinQueued selects sessions with at least this many messages, queued or in flight.
	MinQueued int
	// Sort is "queued" (with those in flight), "dropped" or "rate", for the clients with the most
	// first; "" sorts by ClientID. Each page then examines all sessions, and the first one by rate
	// measures for a second. A client whose value changes may be on two pages, or on none.
	Sort string
}

// Client describes a session and its connection. For a disconnected client, the fields of the
// connection describe the last one, and are zero if that was to another node or before a restart.
type Client struct {
	ClientID string
	Node     string // the node that has the session; "" without a cluster
	State    ClientState
	// User is the Name of the client's Principal. With WithAnonymous it is the User Name.
	User string
	// Program is set for the session of a bridge or of a Subscription with a Name.
	Program bool

	Address        string // of the client, usually "ip:port"
	Listener       string
	Version        packets.Version
	CleanStart     bool
	KeepAlive      uint16 // seconds
	ConnectedAt    time.Time
	DisconnectedAt time.Time // zero while the client is connected

	// The traffic of the connection. The messages are PUBLISH packets.
	BytesReceived    uint64
	BytesSent        uint64
	MessagesReceived uint64
	MessagesSent     uint64

	// SessionExpiryInterval is in seconds. With 0 the session ends with its connection, and with
	// math.MaxUint32 never.
	SessionExpiryInterval uint32

	Subscriptions int
	Queued        int    // messages that have not been sent yet
	InFlight      int    // messages that were sent and are not acknowledged
	QueuedBytes   int    // size of both, as Limits.QueuedBytes counts it
	Dropped       uint64 // sum of ClientDetail.Drops

	// MessageRate is the PUBLISH packets per second in both directions. It is set only in a list
	// that is sorted by it.
	MessageRate float64
}

// ClientOptions are the options of [Broker.Client].
type ClientOptions struct {
	// Payloads includes the payload and the properties of the will.
	Payloads bool
	// Ended describes the last session if the client has none, with the state ClientEnded, and its
	// end in ExpiresAt. Each node remembers several thousand, until it is restarted.
	Ended bool
}

// ClientDetail is all that the broker knows of one client, except for its messages; see
// [Broker.QueuedMessages].
type ClientDetail struct {
	Client
	// Connection is nil while the client is disconnected.
	Connection *Connection
	// DisconnectReason says in plain English why the last connection ended, if that is known.
	DisconnectReason string
	// ExpiresAt is when the session of a disconnected client ends; otherwise zero.
	ExpiresAt time.Time
	Tenant    string // see Principal.Tenant and WithTenantLimits

	// Subscribed has the first 1,000 subscriptions; Broker.Subscriptions lists all.
	Subscribed []ClientSubscription
	// Refused has the last 8 subscriptions that this node has refused or revoked.
	Refused []RefusedSubscription

	// QueueLimit and QueueBytesLimit are Limits.QueuedMessages and QueuedBytes for this client.
	QueueLimit      int
	QueueBytesLimit int
	OldestAge       time.Duration // MessageInfo.Age of the first message; 0 if there is none
	// Drops counts the messages for and from the client that were dropped, on all nodes and also in
	// earlier sessions of its ClientID. A node forgets its share when it is restarted. While the
	// session moves, the share of its former node may be missing, or count twice.
	Drops []DropCount

	// Will is nil if there is none, or if it has been published or cancelled.
	Will      *MessageInfo
	WillDelay time.Duration
}

// Connection describes the present connection of a client.
type Connection struct {
	TLS        bool
	MountPoint string
	// ReceiveMaximum is how many messages may be in flight to the client.
	ReceiveMaximum int
	// MaximumPacketSize is the largest packet that the client accepts; 0 means any.
	MaximumPacketSize int
	LastReceivedAt    time.Time // when the client last sent something
	OutboxBytes       int       // encoded packets that wait for the client to read

	PacketsReceived uint64
	PacketsSent     uint64
}

// DropCount counts the messages of one session that were dropped for one reason.
type DropCount struct {
	Reason    DropReason
	Count     uint64
	LastTopic string
	LastAt    time.Time
}

// RefusedSubscription is a subscription that a client has asked for and does not have.
type RefusedSubscription struct {
	TopicFilter string
	ReasonCode  packets.ReasonCode
	Reason      string // the text of the error
	At          time.Time
}

// MessageInfo describes a message that the broker holds.
type MessageInfo struct {
	TopicName string
	QoS       packets.QoS
	Retain    bool
	Publisher string    // ClientID; "" for the program
	Size      int       // of the payload, in bytes
	ExpiresAt time.Time // zero if the message does not expire
	// Age is the time since the message was published. If that was before format level 5, Age may
	// count from a restart, a move or a failover, and then AgeIsMinimum is set.
	Age          time.Duration
	AgeIsMinimum bool
	// Payload and Properties are set only if they were asked for. Payload has at most the first
	// 64 KiB.
	Payload    []byte
	Properties *packets.Properties
}

// QueueQuery selects the messages of a session.
type QueueQuery struct {
	ClientID string // required
	Payloads bool
}

// QueuedMessage is a message in a session. Its QoS and Retain are those that the client gets.
type QueuedMessage struct {
	MessageInfo
	InFlight bool   // it was sent, and the client has not acknowledged it
	PacketID uint16 // 0 unless it is in flight
	Group    string // "$share/name/filter" if it came through a shared subscription
}

// SubscriptionQuery selects subscriptions. One must match all fields that are set.
type SubscriptionQuery struct {
	// Filter selects the subscriptions that it covers: "a/#" selects "a/#", "a/+/c" and
	// "$share/g/a/b", but not "#". With "$share/name/" in front, it selects those of that group.
	Filter string
	// Topic is a TopicName. It selects the subscriptions that would get a message.
	Topic    string
	ClientID string
	Node     string
}

// ClientSubscription is one subscription of a session.
type ClientSubscription struct {
	ClientID          string
	Node              string
	State             ClientState
	TopicFilter       string // with "$share/name/" and the mount point, if there are any
	QoS               packets.QoS
	NoLocal           bool
	RetainAsPublished bool
	RetainHandling    byte
	Identifier        uint32 // the Subscription Identifier; 0 if there is none
	// Suspended says that the subscription delivers nothing until the [Authorizer] allows it again.
	Suspended bool
}

// FilterQuery selects TopicFilters for [Broker.Filters] and [Broker.SharedGroups].
type FilterQuery struct {
	Prefix string // the TopicFilter, with "$share/name/" if it is shared, begins with it
	Search string // the TopicFilter contains it, in any case
	Node   string // count only the subscriptions on this node
}

// FilterCount says how many subscriptions have one TopicFilter, those of the program included.
type FilterCount struct {
	TopicFilter   string
	Subscriptions int
	Nodes         map[string]int // the same by node
}

// SharedGroup describes a shared subscription.
type SharedGroup struct {
	Name        string // "$share/name/filter"
	ShareName   string
	TopicFilter string // without "$share/name/"
	MemberCount int
	Connected   int // members that are connected
	// Backlog and BacklogBytes count the group's messages in the sessions of all members, queued or
	// in flight.
	Backlog      int
	BacklogBytes int
	// Members has the 100 members with the largest backlog; Broker.Subscriptions lists all.
	Members []GroupMember
}

// GroupMember is a member of a [SharedGroup].
type GroupMember struct {
	ClientID string // "" for a Subscription without a Name
	Node     string
	State    ClientState
	QoS      packets.QoS
	Backlog  int
	// Active is set for the member that gets the messages of a group with [SharedSticky]. It is
	// always the first of SharedGroup.Members.
	Active bool
}

// RetainedQuery selects retained messages.
type RetainedQuery struct {
	// Filter is a TopicFilter. "" selects all messages; unlike "#", also those whose topics begin
	// with "$". The $SYS topics are not stored, and so not listed.
	Filter   string
	Payloads bool
}

// RetainedLevel is a level in the tree of the topics that have retained messages.
type RetainedLevel struct {
	Name     string // of the level alone; it may be empty
	Topic    string // up to and including the level; its children have the prefix Topic+"/"
	Retained bool   // Topic itself has a message
	Children int    // levels directly below it
	Messages int    // messages at and below it
	Bytes    int64  // size of their payloads
}

// Clients returns an iterator over the sessions of the whole cluster, connected or not, sorted by
// ClientID:
//
//	for c, err := range b.Clients(ctx, shoal.ClientQuery{User: "anna"}) {
//		if err != nil {
//			return err
//		}
//		…
//	}
//
// This and the other iterators fetch one [Page] after another. They yield at most one error, and
// end with it. If it is an [*UnansweredError], they have yielded all items of the other nodes.
// While the broker has traffic, long listings pause between pages, so that they do not slow it
// down.
//
// While this node does not serve, it shows the sessions that it still has, although other nodes may
// have taken them over. It names the nodes that it cannot reach as unanswered.
func (b *Broker) Clients(ctx context.Context, q ClientQuery) iter.Seq2[Client, error] {
	return allPages(ctx, b.ClientsPage, q)
}

// ClientsPage returns one page of [Broker.Clients]. It covers the whole cluster.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) ClientsPage(ctx context.Context, q ClientQuery, p Paging) (Page[Client], error) {
	return onePage[Client](ctx, partsOf(b).inspector.Clients, q, p)
}

// Client describes one client, on whichever node it is. The error is [ErrNoSession] if it has no
// session, and an [*UnansweredError] if its node does not answer.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) Client(ctx context.Context, clientID string, o ClientOptions,
) (ClientDetail, error) {
	inspector := partsOf(b).inspector
	return publicResult[ClientDetail](inspector.Client(ctx, clientID, o.Payloads, o.Ended))
}

// QueuedMessages returns an iterator over the messages of a session, in the order of their
// delivery: first those in flight. Its errors are those of [Broker.Client]. The session may be on
// any node.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) QueuedMessages(ctx context.Context, q QueueQuery,
) iter.Seq2[QueuedMessage, error] {
	return allPages(ctx, b.QueuedMessagesPage, q)
}

// QueuedMessagesPage returns one page of [Broker.QueuedMessages]. The session may be on any node.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) QueuedMessagesPage(ctx context.Context, q QueueQuery, p Paging,
) (Page[QueuedMessage], error) {
	return onePage[QueuedMessage](ctx, partsOf(b).inspector.QueuedMessages, q, p)
}

// Subscriptions returns an iterator over the subscriptions of all sessions in the cluster, sorted
// by ClientID and TopicFilter. A [Subscription] without a Name has no session, and is not listed.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) Subscriptions(ctx context.Context, q SubscriptionQuery,
) iter.Seq2[ClientSubscription, error] {
	return allPages(ctx, b.SubscriptionsPage, q)
}

// SubscriptionsPage returns one page of [Broker.Subscriptions]. It covers the whole cluster.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) SubscriptionsPage(ctx context.Context, q SubscriptionQuery, p Paging,
) (Page[ClientSubscription], error) {
	return onePage[ClientSubscription](ctx, partsOf(b).inspector.Subscriptions, q, p)
}

// Filters returns an iterator over the TopicFilters that have subscribers in the cluster, in
// sorted order.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) Filters(ctx context.Context, q FilterQuery) iter.Seq2[FilterCount, error] {
	return allPages(ctx, b.FiltersPage, q)
}

// FiltersPage returns one page of [Broker.Filters]. It covers the whole cluster.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) FiltersPage(ctx context.Context, q FilterQuery, p Paging,
) (Page[FilterCount], error) {
	return onePage[FilterCount](ctx, partsOf(b).inspector.Filters, q, p)
}

// SharedGroups returns an iterator over the shared subscriptions of the cluster, sorted by Name.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) SharedGroups(ctx context.Context, q FilterQuery) iter.Seq2[SharedGroup, error] {
	return allPages(ctx, b.SharedGroupsPage, q)
}

// SharedGroupsPage returns one page of [Broker.SharedGroups]. It covers the whole cluster.
// While this node does not serve, see [Broker.Clients].
func (b *Broker) SharedGroupsPage(ctx context.Context, q FilterQuery, p Paging,
) (Page[SharedGroup], error) {
	return onePage[SharedGroup](ctx, partsOf(b).inspector.SharedGroups, q, p)
}

// RetainedMessages returns an iterator over retained messages, sorted by the levels of their
// topics. All nodes have the same ones, so it asks no other node. [Broker.Retained] returns whole
// messages.
func (b *Broker) RetainedMessages(ctx context.Context, q RetainedQuery,
) iter.Seq2[MessageInfo, error] {
	return allPages(ctx, b.RetainedMessagesPage, q)
}

// RetainedMessagesPage returns one page of [Broker.RetainedMessages]. It covers the whole cluster.
func (b *Broker) RetainedMessagesPage(ctx context.Context, q RetainedQuery, p Paging,
) (Page[MessageInfo], error) {
	return onePage[MessageInfo](ctx, partsOf(b).inspector.RetainedMessages, q, p)
}

// RetainedLevels returns an iterator over the children of one level in the tree of retained
// messages, sorted by Name. prefix is "" for the first levels, and otherwise ends with a slash:
// "a/b/" lists the levels below "a/b". Its cost grows with the number of messages that it counts.
// All nodes of a cluster have the same tree.
func (b *Broker) RetainedLevels(ctx context.Context, prefix string,
) iter.Seq2[RetainedLevel, error] {
	return allPages(ctx, b.RetainedLevelsPage, prefix)
}

// RetainedLevelsPage returns one page of [Broker.RetainedLevels]. It covers the whole cluster.
func (b *Broker) RetainedLevelsPage(ctx context.Context, prefix string, p Paging,
) (Page[RetainedLevel], error) {
	return onePage[RetainedLevel](ctx, partsOf(b).inspector.RetainedLevels, prefix, p)
}

// BansPage returns one page of the bans in effect whose ClientID, Principal, Address or Reason
// contains search, in any case. [Broker.Bans] returns all at once. They are those of the whole
// cluster.
func (b *Broker) BansPage(ctx context.Context, search string, p Paging) (Page[Ban], error) {
	return onePage[Ban](ctx, partsOf(b).inspector.Bans, search, p)
}

// Health sums up a [ClusterStatus].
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
	// Time is the node's clock when it read Metrics. Use it to calculate rates. The counters begin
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
// part of the result, and no error. It also works while this node does not serve.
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
// [ErrInvalidArgument] and [*UnansweredError]; that of Disconnect also [ErrNotConnected]. If the
// session is moving or failing over, they wait for up to 15 seconds. The session of a bridge or
// Subscription cannot be changed while it is open, except by [Broker.ClearQueue].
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
	for _, x := range partsOf(b).extensions {
		if err := x.CheckSubscription(s.TopicFilter); err != nil {
			return inspectError(err)
		}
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
// without a cluster. Unlike Drain, it leaves the listeners that the program has made open, since it
// could not open them again, and closes each connection that they accept. It also works while this
// node does not serve.
func (b *Broker) DrainNode(ctx context.Context, node string, o DrainOptions) error {
	return inspectError(partsOf(b).inspector.Drain(ctx, node, o.Rate))
}

// UndrainNode makes a drained node accept connections again, and ends a drain that is under way.
// The clients that have left stay where they are; [Broker.Rebalance] brings some back. It does
// nothing if the node is not drained. It also works while this node does not serve.
//
// If a listener cannot be opened again, the node stays drained, and the [*Error] says why. For a
// node of an earlier version, the error is errors.ErrUnsupported.
func (b *Broker) UndrainNode(ctx context.Context, node string) error {
	return inspectError(partsOf(b).inspector.Undrain(ctx, node))
}

// RemoveNode removes a node that has failed or stopped from the cluster, so that it no longer
// counts for the majority and is no longer listed as missing. It waits for up to 15 seconds for a
// leader, and until the node is evicted. If the node starts again, it joins like a new one.
//
// The errors are [ErrUnknownNode], [ErrNodeRunning], and errors.ErrUnsupported if the [Cluster] is
// no [NodeRemover].
func (b *Broker) RemoveNode(ctx context.Context, node string) error {
	return inspectError(partsOf(b).inspector.RemoveNode(ctx, node))
}

// RebalanceOptions are the options of [Broker.Rebalance]. The zero value has the defaults.
type RebalanceOptions struct {
	// Rate is the most connections that are closed per second, in the whole cluster. Default 100.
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
	// Disconnected counts the connections that were closed. Remaining is how many more must be if
	// each client goes where it is sent.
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

// Rebalance begins to even out the numbers of clients on the nodes that serve, and returns at once.
// Nodes with too many close connections, first those of persistent sessions. MQTT 5 clients get Use
// another server (0x9C), with the Server Reference of a node that has too few. As after
// [Broker.Disconnect], wills are published, and sessions follow their clients.
//
// No client is disconnected twice. Bridges, also those of other brokers that say that they are one,
// and clients in the process or on a Unix socket are never disconnected. The rebalance ends when
// the nodes are even, when the clients come back to the nodes that they have left, when none is
// left to try, or when a node stops serving.
//
// The error is an [*Error] if a rebalance is running, an [*UnansweredError] if a node does not
// answer, and errors.ErrUnsupported without a cluster or while a node runs an earlier version.
func (b *Broker) Rebalance(ctx context.Context, o RebalanceOptions) (RebalanceStatus, error) {
	if err := b.refuseOnWitness(); err != nil {
		return RebalanceStatus{}, err
	}
	return publicResult[RebalanceStatus](partsOf(b).inspector.Rebalance(ctx, o.Rate, o.DryRun))
}

// RebalanceStatus describes the rebalance that is running, or else the last one, whichever node
// leads it. It also works while this node does not serve.
func (b *Broker) RebalanceStatus(ctx context.Context) (RebalanceStatus, error) {
	return publicResult[RebalanceStatus](partsOf(b).inspector.RebalanceStatus(ctx, false))
}

// StopRebalance ends the rebalance that is running, if there is one, and describes it. Clients stay
// where they are. After an [*UnansweredError], that node may still lead one. It also works while
// this node does not serve.
func (b *Broker) StopRebalance(ctx context.Context) (RebalanceStatus, error) {
	return publicResult[RebalanceStatus](partsOf(b).inspector.RebalanceStatus(ctx, true))
}

// onePage converts the query and the result of a list in package inspect.
func onePage[Item, InternalQuery, InternalItem any](ctx context.Context,
	list func(context.Context, InternalQuery, inspect.Paging) (inspect.Page[InternalItem], error),
	q any, p Paging,
) (Page[Item], error) {
	return publicResult[Page[Item]](list(ctx, reshape.To[InternalQuery](q), inspect.Paging(p)))
}

// allPages returns an iterator over the items of all pages.
func allPages[Query, Item any](ctx context.Context,
	list func(context.Context, Query, Paging) (Page[Item], error), q Query,
) iter.Seq2[Item, error] {
	return func(yield func(Item, error) bool) {
		var none Item
		for p := (Paging{Limit: inspect.MaxLimit}); ; {
			page, err := list(ctx, q, p)
			if err != nil {
				yield(none, err)
				return
			}
			if slices.ContainsFunc(page.Items, func(item Item) bool { return !yield(item, nil) }) {
				return
			}
			p.Cursor = page.Next
			if p.Cursor != "" {
				continue
			}
			if len(page.Unanswered) > 0 { // the last page names those of all pages
				yield(none, &UnansweredError{Nodes: page.Unanswered})
			}
			return
		}
	}
}

// publicResult converts a result of package inspect.
func publicResult[Public any](result any, err error) (public Public, _ error) {
	if err != nil {
		return public, inspectError(err)
	}
	return reshape.To[Public](result), nil
}

// inspectError is publicError for the errors of package inspect.
func inspectError(err error) error {
	if e, ok := err.(*inspect.UnansweredError); ok { //nolint:errorlint // it is never wrapped
		return new(reshape.To[UnansweredError](*e))
	}
	return publicError(err)
}
