package shoal

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// ConnectInterceptor is called for each CONNECT, after the client was authenticated and before
// the broker accepts it. An error refuses the client; after [ErrTryAgain] the reason code is Server
// unavailable, so that the client connects again.
type ConnectInterceptor interface {
	InterceptConnect(ctx context.Context, e *ConnectEvent) error
}

// ConnectEvent describes a CONNECT for a [ConnectInterceptor], which may change
// SessionExpiryInterval, KeepAlive, Will, ResponseInformation, Rewrites and Subscriptions. Other
// changes have no effect.
type ConnectEvent struct {
	Client                ClientInfo
	CleanStart            bool
	SessionExpiryInterval uint32 // seconds
	KeepAlive             uint16 // seconds
	Will                  *Message
	UserProperties        []packets.UserProperty
	// ResponseInformation is the Response Information that the client requested, and gets in
	// its CONNACK; see WithResponseInformation.
	ResponseInformation string
	// Rewrites translate the topics of this connection, before it gets its mount point and before
	// its permissions are checked. The first that matches applies. Messages for a subscription that
	// was rewritten are translated back, also on later connections that have the same Rewrite.
	Rewrites []*topics.Rewrite
	// Subscriptions are created as if the client had sent them, but without a SUBACK. In a new
	// session they are active on all nodes before the CONNACK. Those that are not allowed are left
	// out.
	Subscriptions []packets.Subscription
}

// ClientInfo describes one connection.
type ClientInfo struct {
	// ClientID is unique in the broker, so it has the [TenantPrefix] of Principal.Tenant.
	ClientID   string
	Principal  *Principal
	Version    packets.Version
	RemoteAddr net.Addr
	Listener   string // the URL or the name of the listener, as in Credentials
	Tenant     string // that of the Principal; "" for none
}

// OwnID returns the ClientID as the client knows it, without a [TenantPrefix].
func (c ClientInfo) OwnID() string {
	_, own := SplitTenant(c.ClientID)
	return own
}

// SubscribeInterceptor is called for each subscription in a SUBSCRIBE, after authorization and
// before the subscription is made. An error refuses the subscription, and so does [ErrTryAgain].
// The client sees the refusal in the SUBACK, and keeps its earlier subscriptions.
type SubscribeInterceptor interface {
	InterceptSubscribe(ctx context.Context, e *SubscribeEvent) error
}

// SubscribeEvent describes a subscription for a [SubscribeInterceptor], which may lower its
// QoS. Other changes have no effect.
type SubscribeEvent struct {
	Client         ClientInfo
	Subscription   packets.Subscription
	UserProperties []packets.UserProperty
}

// PublishInterceptor decides whether a client's message is acknowledged. Its error says how:
//
//   - [ErrTryAgain], or an equivalent error, leaves the message unacknowledged. The broker closes
//     the connection, and a client with a persistent session sends this message and the later ones
//     again, in order. Return it when your database is down. A QoS 0 message is dropped.
//   - An [*Error] refuses the message permanently. MQTT 3 has no negative acknowledgement, so such
//     a client gets an acknowledgement, and the message is dropped.
//   - Any other error refuses the message of an MQTT 5 client, and counts as ErrTryAgain
//     with MQTT 3.
//
// It is called for each message that a client publishes, after authorization and before the message
// is stored or routed. To store each message exactly once, use a durable subscription (see
// [Broker.Subscribe]) instead.
type PublishInterceptor interface {
	InterceptPublish(ctx context.Context, e *PublishEvent) error
}

// PublishEvent describes a published message for a [PublishInterceptor] or a [WillInterceptor],
// which may change Message. If it changes the QoS, subscribers get the message with the new
// QoS; the publisher still gets the acknowledgements for the QoS that it used.
//
// To change the payload or a list of properties, assign a new slice, and do not reuse that slice.
// The elements are read-only, because other hooks may keep them.
type PublishEvent struct {
	Client   ClientInfo
	Message  Message
	PacketID uint16 // Packet Identifier of the PUBLISH; 0 for QoS 0 and wills

	answer   interface{ Later() func(error) } // nil unless a client's message is given to a handler
	consumed bool
}

// Consume takes the message for the interceptor, which then returns nil. The broker acknowledges
// the message, and gives it to no subscriber, observer or further interceptor. The message does not
// count as dropped.
func (e *PublishEvent) Consume() { e.consumed = true }

// AcknowledgeLater lets the function of [WithPublishHandler] return before it has finished with a
// message, so that the broker reads the client's next one meanwhile. If that function returns nil,
// the message is acknowledged when done is called with nil, on any goroutine. An error refuses it,
// without a Reason String, and closes an MQTT 3 connection; see also [ErrTryAgain]. done must be
// called in any case, and the function must limit how many messages are outstanding.
//
// ok is true for clients and [Broker.PublishBatch]. For any other event, such as that of
// [Broker.Publish], the function must finish before it returns.
func (e *PublishEvent) AcknowledgeLater() (done func(error), ok bool) {
	if e.answer == nil {
		return nil, false
	}
	return e.answer.Later(), true
}

// WithPublishHandler gives the messages with the TopicName "name/argument/topic" to handle, and to
// no subscriber. name is one level that starts with "$", such as "$delayed"; argument is one level.
//
// The broker first treats the message as if it were published to topic: it rewrites the topic, adds
// the mount point, checks limits and permissions, and calls the publish interceptors. It then calls
// handle on the goroutine of the connection, and acknowledges the message when handle returns nil;
// see also [PublishEvent.AcknowledgeLater]. [Broker.Publish] calls handle too, with an empty
// Client. Wills and the messages of bridges are not given to it.
//
// An error refuses the message; an [*Error] chooses the reason code. MQTT 3 has no negative
// acknowledgement, so the broker closes the connection, unless the code says that the message will
// never be accepted: Topic Name invalid (0x90) or Not authorized (0x87). [ErrTryAgain] closes it in
// all versions.
func WithPublishHandler(name string,
	handle func(ctx context.Context, argument string, e *PublishEvent) error,
) Option {
	return func(c *config) { c.handlers = append(c.handlers, handler{name, handle}) }
}

// WithUserProperties appends the result of add to the User Properties of each new message whose
// topic matches one of the filters. Unlike an interceptor, it covers every publisher: clients,
// wills, bridges and the application. It runs after the interceptors, so its properties are the
// last ones. Package hook/origin uses it.
//
// add runs on the publisher's goroutine, and may be called twice for a message. It must not
// publish. The message has its Time, but no ID yet.
func WithUserProperties(filters []string, add func(Message) []packets.UserProperty) Option {
	source := propertySource{slices.Clone(filters), add}
	return func(c *config) { c.properties = append(c.properties, source) }
}

// DeliverInterceptor is called for each message before it is sent to a client of this node, or
// returned by [Subscription.Next]. This includes queued and retained messages, and those of the
// $SYS topics. It is not called again when a message is sent again after a reconnect.
//
// An error drops the message for that client. If the message came through a shared subscription, no
// other member of the group gets it instead. After [ErrTryAgain] the message and the later ones
// wait, and the interceptor is called again a second later; only a non-durable subscription of the
// application loses the message.
//
// It is called on a goroutine of the receiving client, as soon as the message can be sent.
// While it blocks, only that client waits. It may publish.
type DeliverInterceptor interface {
	InterceptDeliver(ctx context.Context, e *DeliverEvent) error
}

// DeliverEvent describes a message for a [DeliverInterceptor]. Changes have no effect.
type DeliverEvent struct {
	ClientID string
	Message  Message
}

// WillInterceptor is called for each will before it is published. An error drops the will. After
// [ErrTryAgain] it is called again, at growing intervals of up to a minute.
type WillInterceptor interface {
	InterceptWill(ctx context.Context, e *PublishEvent) error
}

// TopicReserver is a hook that publishes below topics of its own. No client may publish there, nor
// have its will there, whatever the [Authorizer] says. [New] calls ReservedTopics once. Each result
// is a first topic level that starts with "$", such as "$presence".
type TopicReserver interface {
	ReservedTopics() []string
}

// ConnectObserver is called for each client that was accepted, after its CONNACK was sent. To know
// who is online, use package presence: a node that fails calls no [DisconnectObserver].
type ConnectObserver interface {
	Connected(e ConnectedEvent)
}

// ConnectedEvent describes an accepted client for a [ConnectObserver].
type ConnectedEvent struct {
	Client         ClientInfo
	SessionPresent bool
	CleanStart     bool
	// Number orders the ConnectedEvents and DisconnectedEvents of one client, also across nodes:
	// the later one has the greater Number. A new cluster starts again with small numbers.
	Number uint64
}

// DisconnectObserver is called when a connection of an accepted client has ended. On one node,
// that is before the [ConnectObserver] is called for the client's next connection.
type DisconnectObserver interface {
	Disconnected(e DisconnectedEvent)
}

// DisconnectedEvent says for a [DisconnectObserver] why a connection has ended. Err is nil if
// the client sent a DISCONNECT.
type DisconnectedEvent struct {
	Client     ClientInfo
	ReasonCode packets.ReasonCode
	Err        error
	After      time.Duration // how long the client was connected
	Number     uint64        // see ConnectedEvent
}

// SubscriptionObserver is called for each subscription that a client has made.
type SubscriptionObserver interface {
	Subscribed(e SubscribedEvent)
}

// SubscribedEvent describes a new subscription for a [SubscriptionObserver].
type SubscribedEvent struct {
	ClientID     string
	Subscription packets.Subscription
	Client       ClientInfo
	PacketID     uint16
	// Together has all subscriptions that the same SUBSCRIBE has made. This one is
	// Together[Index].
	Together []packets.Subscription
	Index    int
}

// UnsubscriptionObserver is called for each subscription that a client has ended with an
// UNSUBSCRIBE.
type UnsubscriptionObserver interface {
	Unsubscribed(e UnsubscribedEvent)
}

// UnsubscribedEvent describes the end of a subscription for an [UnsubscriptionObserver].
type UnsubscribedEvent struct {
	ClientID    string
	TopicFilter string
	Client      ClientInfo
	PacketID    uint16
	// Together has all filters that the same UNSUBSCRIBE has ended. This one is
	// Together[Index].
	Together []string
	Index    int
}

// PublishObserver is called for each message that was published on this node, after the message was
// routed: messages of clients, their wills, and messages of the application. An observer that
// publishes is called for its own messages as well.
type PublishObserver interface {
	Published(e PublishedEvent)
}

// PublishedEvent describes a published message for a [PublishObserver]. ClientID and Client are
// empty if the application has published the message.
type PublishedEvent struct {
	ClientID string
	// Will reports whether the message is the client's will.
	Will     bool
	Message  Message
	Client   ClientInfo
	PacketID uint16 // Packet Identifier of the PUBLISH; 0 for QoS 0
}

// SessionObserver is called when a session has ended, which also ends its subscriptions and
// drops its queued messages.
type SessionObserver interface {
	SessionEnded(clientID string)
}

// OptionalHooks is a hook or a [Bridge] that needs further hooks only with some settings. A
// registered hook costs the broker work even if it ignores the event, so put such methods on
// separate values. [New] calls OptionalHooks once, and registers each value as [WithHook] does.
type OptionalHooks interface {
	OptionalHooks() []any
}

// DropObserver is called for each message that the broker has dropped. If the message was
// dropped for one session, the event names its client; if it was dropped for all, ClientID is
// empty.
//
// The calls are made on a separate goroutine, behind a queue of 65,536 events. If the queue is
// full, further events are lost and counted in Metrics.DropEventsLost.
type DropObserver interface {
	MessageDropped(e DroppedEvent)
}

// DroppedEvent describes a dropped message for a [DropObserver].
type DroppedEvent struct {
	ClientID  string
	TopicName string
	QoS       packets.QoS
	Reason    DropReason
}

// AcknowledgeObserver is called for each message of QoS 1 or 2 that a client of this node has
// acknowledged, by a PUBACK or a PUBCOMP. It is called on the goroutine of that connection. A
// message that the client refuses is reported to a [DropObserver] instead.
type AcknowledgeObserver interface {
	MessageAcknowledged(e AcknowledgedEvent)
}

// AcknowledgedEvent describes a completed delivery for an [AcknowledgeObserver].
type AcknowledgedEvent struct {
	Client   ClientInfo // the subscriber
	Message  Message    // with the QoS and the RETAIN flag that the client has got
	PacketID uint16
	Group    string // "$share/name/filter" if the message came through a shared subscription
}

// WillObserver is called for each will that this node has published, after the message was routed.
// If a node fails meanwhile, the will is published and reported again.
type WillObserver interface {
	WillPublished(e WillEvent)
}

// WillEvent describes a published will for a [WillObserver]. If the client was connected to a node
// that has failed, or before a restart, Client has only the ClientID and the Principal's Name.
type WillEvent struct {
	Client  ClientInfo
	Message Message
}

// RetainedObserver is called when a retained message was set, replaced or removed. In a cluster,
// one node reports a change: the node through which it was made, or for an expiry the member whose
// name sorts first. Messages that are restored at a start are not reported.
//
// The calls are made in order on a separate goroutine, behind a queue of 65,536 events. If the
// queue is full, further events are lost and counted in Metrics.DropEventsLost.
type RetainedObserver interface {
	RetainedChanged(e RetainedEvent)
}

// RetainedEvent describes a change for a [RetainedObserver].
type RetainedEvent struct {
	Message Message // the new message, or the one that was removed
	// Removed is set after a PUBLISH without a payload, after Broker.DeleteRetained, and with
	// Expired.
	Removed bool
	Expired bool
}

// NodeObserver is called on each node of a cluster when a node has joined, and when it has left or
// was evicted. A node that restarts is reported as down and then as up. A node that joins gets an
// event for each member, itself included. The calls are made like those of a [RetainedObserver].
type NodeObserver interface {
	NodeChanged(e NodeEvent)
}

// NodeEvent describes a change of the cluster's members for a [NodeObserver].
type NodeEvent struct {
	Name string
	Up   bool // the node is a member now
}
