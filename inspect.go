package shoal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/netip"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/packets"
)

// Paging selects one page of a list. The zero value selects the first 100 items.
type Paging struct {
	// Cursor is Page.Next of the previous page, or "" for the first page. It is safe in a URL, does
	// not expire, and works on any node. Use it with the same query.
	Cursor string
	// Limit is the maximum number of items on the page. Default 100; more than 1,000
	// count as 1,000.
	Limit int
}

// Page is a part of a list. A list is not a snapshot: an item that exists from the first page to
// the last is on exactly one of them, and others may or may not be. Only a session that moves to
// another node between the answers of the two nodes can be missed.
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
	// Sort is "queued" (including messages in flight), "dropped" or "rate", which list the clients
	// with the highest value first; "" sorts by ClientID. When sorting by a value, the first two
	// pages examine all sessions, and the first one by rate measures for a second. Further pages
	// keep the order of the second for up to a minute. A client whose value changes, or that moves
	// to another node, may be on two pages or on none.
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
	// Program is set for a system session, such as that of a bridge. Lists omit system sessions,
	// but [Broker.Client] describes them.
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
	// end in ExpiresAt. Each node remembers several thousand ended sessions, until it is restarted.
	Ended bool
}

// ClientDetail is everything that the broker knows about one client, except for its
// messages; see [Broker.QueuedMessages].
type ClientDetail struct {
	Client
	// Connection is nil while the client is disconnected.
	Connection *Connection
	// DisconnectReason says in plain English why the last connection ended, if that is known.
	DisconnectReason string
	// ExpiresAt is when the session of a disconnected client ends; otherwise zero.
	ExpiresAt time.Time
	Tenant    string // see Principal.Tenant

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
	User      string    // see Message.User
	Size      int       // of the payload, in bytes
	ExpiresAt time.Time // zero if the message does not expire
	// Age is the time since the message was published. If a release before 0.5 received it, Age may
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

// FilterCount says how many subscriptions have one TopicFilter, those of the application included.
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
	// Filter is a TopicFilter. "" selects all messages; unlike "#", that includes those whose topics
	// start with "$". The $SYS topics are not stored, and so not listed.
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

// Clients returns an iterator over the clients of the whole cluster, connected or not, sorted by
// ClientID. It leaves out the system sessions; see [Broker.Consumers].
//
//	for c, err := range b.Clients(ctx, shoal.ClientQuery{User: "anna"}) {
//		if err != nil {
//			return err
//		}
//		…
//	}
//
// This and the other iterators fetch one [Page] after another. They yield at most one error, as
// their last item. If it is an [*UnansweredError], they have yielded all items of the other nodes.
// While the broker has traffic, long listings pause between pages, so that they do not slow it
// down.
//
// While this node is not serving, it shows the sessions that it still has, although other nodes may
// have taken them over. It names the nodes that it cannot reach as unanswered.
func (b *Broker) Clients(ctx context.Context, q ClientQuery) iter.Seq2[Client, error] {
	return allPages(ctx, b.ClientsPage, q)
}

// ClientsPage returns one page of [Broker.Clients]. It covers the whole cluster. While
// this node is not serving, see [Broker.Clients].
func (b *Broker) ClientsPage(ctx context.Context, q ClientQuery, p Paging) (Page[Client], error) {
	return onePage(ctx, partsOf(b).inspector.Clients, q, p, publicListedClient)
}

// Client describes one client, on whichever node it is. The error is [ErrNoSession] if it has no
// session, and an [*UnansweredError] if its node does not answer. While this node is not serving,
// see [Broker.Clients].
func (b *Broker) Client(ctx context.Context, clientID string, o ClientOptions,
) (ClientDetail, error) {
	inspector := partsOf(b).inspector
	return publicResult[ClientDetail](inspector.Client(ctx, clientID, o.Payloads, o.Ended))
}

// QueuedMessages returns an iterator over the messages of a session, in the order of their
// delivery: first those in flight. Its errors are those of [Broker.Client]. The session may be on
// any node. While this node is not serving, see [Broker.Clients].
func (b *Broker) QueuedMessages(ctx context.Context, q QueueQuery,
) iter.Seq2[QueuedMessage, error] {
	return allPages(ctx, b.QueuedMessagesPage, q)
}

// QueuedMessagesPage returns one page of [Broker.QueuedMessages]. The session may be on any node.
// While this node is not serving, see [Broker.Clients].
func (b *Broker) QueuedMessagesPage(ctx context.Context, q QueueQuery, p Paging,
) (Page[QueuedMessage], error) {
	return onePage(ctx, partsOf(b).inspector.QueuedMessages, q, p, publicQueuedMessage)
}

// Subscriptions returns an iterator over the subscriptions of all sessions in the cluster, sorted
// by ClientID and TopicFilter. A [Subscription] without a Name has no session, and is not listed.
// While this node is not serving, see [Broker.Clients].
func (b *Broker) Subscriptions(ctx context.Context, q SubscriptionQuery,
) iter.Seq2[ClientSubscription, error] {
	return allPages(ctx, b.SubscriptionsPage, q)
}

// SubscriptionsPage returns one page of [Broker.Subscriptions]. It covers the whole cluster. While
// this node is not serving, see [Broker.Clients].
func (b *Broker) SubscriptionsPage(ctx context.Context, q SubscriptionQuery, p Paging,
) (Page[ClientSubscription], error) {
	return onePage(ctx, partsOf(b).inspector.Subscriptions, q, p, publicClientSubscription)
}

// Filters returns an iterator over the TopicFilters that have subscribers in the cluster, in sorted
// order. While this node is not serving, see [Broker.Clients].
func (b *Broker) Filters(ctx context.Context, q FilterQuery) iter.Seq2[FilterCount, error] {
	return allPages(ctx, b.FiltersPage, q)
}

// FiltersPage returns one page of [Broker.Filters]. It covers the whole cluster. While
// this node is not serving, see [Broker.Clients].
func (b *Broker) FiltersPage(ctx context.Context, q FilterQuery, p Paging,
) (Page[FilterCount], error) {
	return onePage(ctx, partsOf(b).inspector.Filters, q, p,
		func(f inspect.FilterCount) FilterCount { return FilterCount(f) })
}

// SharedGroups returns an iterator over the shared subscriptions of the cluster, sorted by Name.
// While this node is not serving, see [Broker.Clients].
func (b *Broker) SharedGroups(ctx context.Context, q FilterQuery) iter.Seq2[SharedGroup, error] {
	return allPages(ctx, b.SharedGroupsPage, q)
}

// SharedGroupsPage returns one page of [Broker.SharedGroups]. It covers the whole cluster. While
// this node is not serving, see [Broker.Clients].
func (b *Broker) SharedGroupsPage(ctx context.Context, q FilterQuery, p Paging,
) (Page[SharedGroup], error) {
	return onePage(ctx, partsOf(b).inspector.SharedGroups, q, p,
		func(g inspect.SharedGroup) SharedGroup { return reshape.To[SharedGroup](g) })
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
	return onePage(ctx, partsOf(b).inspector.RetainedMessages, q, p,
		func(m monitor.MessageInfo) MessageInfo { return MessageInfo(m) })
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
	return onePage(ctx, partsOf(b).inspector.RetainedLevels, prefix, p,
		func(l inspect.RetainedLevel) RetainedLevel { return RetainedLevel(l) })
}

// BansPage returns one page of the bans in effect whose ClientID, Principal, Address or Reason
// contains search, in any case. [Broker.Bans] returns all at once. They are those of the whole
// cluster.
func (b *Broker) BansPage(ctx context.Context, search string, p Paging) (Page[Ban], error) {
	return onePage(ctx, partsOf(b).inspector.Bans, search, p,
		func(ban bans.Ban) Ban { return Ban(ban) })
}

// ExplainRequest describes a message and its intended recipient for [Broker.Explain].
type ExplainRequest struct {
	ClientID string // of the recipient; required
	Topic    string // the TopicName, with the mount point if there is one; required
	// QoS is that of the PUBLISH. Default 1.
	QoS    packets.Optional[packets.QoS]
	Retain bool
	// PayloadSize is in bytes. With 0, a queue counts as full if a message of the average size in
	// it would not fit.
	PayloadSize int
	// Publisher is the ClientID of the publisher. If it is set, Explain also checks No Local, and
	// whether that client may publish the message.
	Publisher string
}

// Verdict says whether a message would arrive.
type Verdict string

// The verdicts, from the best to the worst.
const (
	VerdictDelivered    Verdict = "delivered"     // the client would get it now
	VerdictQueued       Verdict = "queued"        // it would wait in the session
	VerdictMaybe        Verdict = "maybe"         // it depends on what is not known yet
	VerdictNotDelivered Verdict = "not_delivered" // the client would not get it
)

// Cause says what delays or prevents the delivery of a message.
type Cause string

// The causes. Later versions may add others.
const (
	CauseNoSession        Cause = "no_session"         // the ClientID has no session
	CauseBanned           Cause = "banned"             // the client is banned
	CauseUserRefused      Cause = "user_refused"       // its user is disabled or deleted
	CauseTenantInactive   Cause = "tenant_inactive"    // its tenant is suspended or deleted
	CauseNotServing       Cause = "not_serving"        // the client's node has no lease
	CausePublishDenied    Cause = "publish_denied"     // the publisher may not publish it
	CauseSubscribeDenied  Cause = "subscribe_denied"   // the subscription is refused
	CauseNoMatchingFilter Cause = "no_matching_filter" // see Explanation.Nearest
	CauseNoLocal          Cause = "no_local"           // the client is the publisher
	CauseOtherMember      Cause = "other_member"       // of the shared group may get it
	CauseOffline          Cause = "offline"            // the client is not connected
	CauseQueueFull        Cause = "queue_full"         // see Limits.WhenFull
	CauseBacklog          Cause = "backlog"            // earlier messages come first
	CauseSlowConsumer     Cause = "slow_consumer"      // see Limits.QoS0Bytes
	CauseTooLarge         Cause = "too_large"          // for the client or for the broker
	CauseOverLimit        Cause = "over_limit"         // another limit of the broker
	CauseStoreAway        Cause = "store_away"         // the Storage fails
	CauseIntercepted      Cause = "intercepted"        // a DeliverInterceptor may refuse it
)

// Explanation says whether a message would reach a client, and why not.
type Explanation struct {
	Verdict Verdict
	// Cause and Summary are those of the first Finding with this Verdict. Cause is "" for
	// VerdictDelivered.
	Cause   Cause
	Summary string
	// Findings has the results of the checks, in the order in which a message meets them. If it
	// would not arrive, those about how it would wait are left out.
	Findings []Finding
	// Client is nil if there is no session.
	Client *Client
	// Matching are the client's subscriptions that match the topic, at most 100. If there is none,
	// Nearest is the TopicFilter of the client that is most like the topic, or "".
	Matching []ClientSubscription
	Nearest  string
	QoS      packets.QoS // with which the client would get the message
	Drops    []DropCount // see ClientDetail; also what the previous session has discarded
}

// Finding is the result of one check of [Broker.Explain].
type Finding struct {
	Verdict Verdict // VerdictDelivered if the check found no obstacle
	Cause   Cause   // "" if it found none
	Text    string  // in plain English, with the remedy if there is one
}

// Explain says whether a message that is published now would reach a client, on whichever node it
// is, and if not, why. It publishes nothing. It calls the [Authorizer], and quotes its errors, but
// it calls no interceptor: use [Broker.Trace] to see what those do.
//
// A client without a session is a normal result, not an error. The error is an [*UnansweredError]
// if the client's node does not answer. While this node is not serving, see [Broker.Clients].
func (b *Broker) Explain(ctx context.Context, r ExplainRequest) (Explanation, error) {
	topic, handled := b.handledTopic(r.Topic)
	if handled {
		r.Topic = topic
	}
	inspector := partsOf(b).inspector
	x, err := publicResult[Explanation](inspector.Explain(ctx, inspect.ExplainRequest(r)))
	if err != nil || !handled {
		return x, err
	}
	taken := Finding{VerdictMaybe, CauseIntercepted, fmt.Sprintf("A publish handler takes the "+
		"message, such as that for delayed messages. The other findings are for a message that is "+
		"published to %q now.", topic)}
	x.Findings = slices.Insert(x.Findings, 0, taken)
	if x.Verdict != VerdictNotDelivered {
		x.Verdict = taken.Verdict
		x.Cause = taken.Cause
		x.Summary = taken.Text
	}
	return x, nil
}

// TraceOptions say what a [Trace] follows. At least one of ClientID, Address and Filter is
// required. An event must match all that are set.
type TraceOptions struct {
	// ClientID follows the connections of a client, the messages for it, and the messages from it
	// to their recipients.
	ClientID string
	// Address follows the clients in a network, including those that are
	// refused.
	Address netip.Prefix
	// Filter follows the messages whose topics match a TopicFilter, and the subscriptions that
	// overlap with it.
	Filter string
	// Duration is how long the trace runs. Default one minute, at most one
	// hour.
	Duration time.Duration
	// MaxEvents is the number of events after which the trace ends. Default 10,000, at
	// most 1,000,000.
	MaxEvents int
	// PayloadBytes is how much of each payload the events have. Default 0, at most 4,096.
	// Passwords and Authentication Data are never part of a trace.
	PayloadBytes int
}

// TraceKind says what a [TraceEvent] is about.
type TraceKind string

// The kinds of events. Later versions may add others.
const (
	TracePacketIn     TraceKind = "packet_in"    // a packet has come from the client
	TracePacketOut    TraceKind = "packet_out"   // a packet is being written to the client
	TraceRouted       TraceKind = "routed"       // a message was accepted; see Reason
	TraceForwarded    TraceKind = "forwarded"    // it is sent to the node Peer
	TraceReceived     TraceKind = "received"     // it has come from the node Peer
	TraceDelivered    TraceKind = "delivered"    // the client's session has taken it
	TraceSkipped      TraceKind = "skipped"      // it matches, but the session has not taken it
	TraceAcknowledged TraceKind = "acknowledged" // the client has acknowledged it
	TraceDropped      TraceKind = "dropped"      // Reason is a DropReason
	TraceRefused      TraceKind = "refused"      // a subscription was refused or revoked
	TraceClosed       TraceKind = "closed"       // the connection has ended, or was refused
	TraceGap          TraceKind = "gap"          // events of Node are missing; Text says why
)

// TraceEvent is one step that a [Trace] has seen. Fields that do not apply are zero.
type TraceEvent struct {
	Time time.Time // by the clock of Node
	Node string
	Kind TraceKind
	Text string // the event in plain English, without the payload

	ClientID  string
	Address   string // of the client, in events of its connection
	Publisher string // the ClientID from which the message has come
	Peer      string // the other node of a hop

	Packet     string // the type, such as "PUBLISH"
	PacketID   uint16
	ReasonCode packets.ReasonCode
	// Reason is a DropReason for TraceDropped, a DropReason, a Cause or "" for TraceSkipped, and
	// "no_subscribers" or "" for TraceRouted.
	Reason string

	Topic       string
	TopicFilter string // of the subscription
	QoS         packets.QoS
	Retain      bool
	Size        int    // of the payload
	Payload     []byte // see TraceOptions.PayloadBytes
}

// Trace is a running trace. [Broker.Trace] starts one.
type Trace struct {
	trace any // an *inspect.Trace; see partsOf
}

// Trace starts to follow a client, an address or a TopicFilter on all nodes. When it returns, the
// nodes record events; one that does not answer is reported by a [TraceGap]. The trace ends at the
// limits of o, when ctx ends, or with [Trace.Close]. It also works while this node is not serving.
//
// Each node takes part in at most 8 traces at a time; a further one fails with Quota exceeded
// (0x97). A trace never makes clients wait: if the caller reads too slowly, events are lost, and a
// TraceGap says how many.
func (b *Broker) Trace(ctx context.Context, o TraceOptions) (*Trace, error) {
	t, err := partsOf(b).inspector.Trace(ctx, monitor.TraceOptions(o))
	if err != nil {
		return nil, inspectError(err)
	}
	return &Trace{t}, nil
}

// Next waits for the next event, until ctx ends. It returns io.EOF when the trace has ended and
// all its events were read. The events of each node are in order; those of different nodes may
// not be.
func (t *Trace) Next(ctx context.Context) (TraceEvent, error) {
	e, err := t.trace.(*inspect.Trace).Next(ctx)
	return reshape.To[TraceEvent](e), err
}

// All returns an iterator over the events. It ends without an error when the trace has ended, and
// with the error of ctx when that ends.
func (t *Trace) All(ctx context.Context) iter.Seq2[TraceEvent, error] {
	return func(yield func(TraceEvent, error) bool) {
		for {
			e, err := t.Next(ctx)
			if errors.Is(err, io.EOF) || !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// Close ends the trace on all nodes. Next still returns the events that were recorded until then.
// Close may be called more than once.
//
//go:noinline
func (t *Trace) Close() error {
	t.trace.(*inspect.Trace).Close()
	return nil
}
