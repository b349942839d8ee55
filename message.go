package shoal

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Message is an application message.
//
// A Message that the broker passes to the application may be kept, but its slices must
// not be changed.
type Message struct {
	TopicName string
	Payload   []byte
	QoS       packets.QoS
	Retain    bool
	// Properties has the MQTT 5 properties that travel with a message: Payload Format
	// Indicator, Message Expiry Interval, Content Type, Response Topic, Correlation Data and
	// User Properties. In messages from a Subscription it also has the Subscription
	// Identifiers. Other properties are ignored.
	Properties packets.Properties
	// Publisher is the ClientID of the client that published the message, or "" for the application
	// itself. Publish ignores it.
	Publisher string
	// User is the name of the [Principal] that this broker authenticated for the publisher. Unlike
	// the ClientID, a client cannot choose it. It is "" for anonymous clients, for the application
	// and bridges, and for messages that a release before 0.11 has stored. Publish ignores it, and
	// so does the broker if a hook changes it.
	User string
	// Durability says what Publish waits for. The default is that of WithDurability. It is not set
	// in messages that the broker passes to the application.
	Durability Durability

	delivery any // see deliveryOf
}

// deliveryOf returns nil unless the application acknowledges the message. See partsOf.
func deliveryOf(m *Message) *inproc.Delivery {
	d, _ := m.delivery.(*inproc.Delivery)
	return d
}

// ID identifies the message, so that a receiver can recognise a duplicate. It is the same whenever
// the session delivers the message, even after a restart and on another node.
//
// If a publisher sends a QoS 1 message again, the copy gets a new ID, unless the publisher has
// named the message with the User Property "shoal-key". The ID is then a cryptographic hash of that
// key, the ClientID, the user, the topic, the payload and the stated time; see [Message.Created].
// A publisher must never use a key twice. Because counters restart, a client's key that is a plain
// number below a billion counts only together with a valid stated time. The MQTT and Kafka bridges
// and the message rules set the key by themselves.
//
// ID is zero unless the message comes from [WithSubscription], a stream, the subscription of a
// bridge, or one with AcknowledgeByHand.
//
//go:noinline
func (m *Message) ID() (id [16]byte) {
	if d := deliveryOf(m); d != nil {
		return d.ID.Bytes()
	}
	return id
}

// Time returns when the message arrived at the broker, in steps of about 4 ms; in a cluster by the
// common time of the nodes. It stays the same through restarts, moves, failovers and backups,
// unless a release before 0.5 has stored the message. It is zero whenever [Message.ID] is zero.
//
// If the clock is set, the times of new messages follow it within a second. An earlier message
// keeps its time, so its age is then wrong by the change.
func (m *Message) Time() time.Time {
	if deliveryOf(m) == nil {
		return time.Time{}
	}
	return time.Unix(0, deliveryOf(m).Arrived)
}

// Created returns when the message was created, if its publisher or a bridge has stated that in the
// User Property "shoal-time". Otherwise it returns [Message.Time]. The property has either Unix
// milliseconds or a time as in RFC 3339. Any other value is ignored, and so is a time before 1973.
//
// The broker cannot check a stated time, and does not use it. Messages expire by their arrival.
//
//go:noinline
func (m *Message) Created() time.Time {
	if at, isStated := session.StatedTime(m.Properties.UserProperties); isStated {
		return at
	}
	return m.Time()
}

// Forwarded reports whether another bridge has sent the message with [BridgeHost.Forward], so that
// its topic need not match a filter.
//
//go:noinline
func (m *Message) Forwarded() bool { return deliveryOf(m) != nil && deliveryOf(m).Forwarded }

// Acknowledge tells the session that the application has handled a message, so that it is not
// delivered again. It is for subscriptions with AcknowledgeByHand. For QoS 0 messages, and for
// messages that were acknowledged before, it does nothing.
//
// Messages may be acknowledged in any order and on any goroutine. If the subscription has ended
// before, Acknowledge has no effect, and the next subscription with the same Name gets the
// message again.
func (m *Message) Acknowledge() {
	if deliveryOf(m) != nil {
		deliveryOf(m).Acknowledge()
	}
}

// Queued reports whether the message stays in its queue until [Message.Acknowledge]. That is so for
// QoS 1 and 2 if the application acknowledges by hand. For a bridge it is also so for the QoS 0
// messages that its queue keeps, which it should therefore not drop while the other system is down;
// see [WithQueuedQoS0].
//
//go:noinline
func (m *Message) Queued() bool { return deliveryOf(m) != nil && deliveryOf(m).IsQueued() }

// Refuse acknowledges a message that the application cannot handle. The message is not delivered
// again, and counts as dropped with the reason refused. A bridge can keep such a message with
// [BridgeHost.SetAside] instead, and the function of [WithSubscription] with [SetAside].
func (m *Message) Refuse() {
	if deliveryOf(m) != nil {
		deliveryOf(m).Refuse()
	}
}

// DropReason says why a message was dropped, in [Metrics] and in a [DroppedEvent].
type DropReason string

// The reasons for which the broker drops messages.
const (
	// DropExpired: the Message Expiry Interval has passed, or Kafka has deleted a record before the
	// bridge read it.
	DropExpired DropReason = "expired"
	// DropTooLarge: the packet would exceed the client's Maximum Packet Size.
	DropTooLarge DropReason = "too_large"
	// DropQueueFull: the queue of the session is full; see Limits.WhenFull.
	DropQueueFull DropReason = "queue_full"
	// DropSlowConsumer: the message has QoS 0, and the client does not read fast enough; see
	// Limits.QoS0Bytes.
	DropSlowConsumer DropReason = "slow_consumer"
	// DropRefused: the client answered with a reason code of 0x80 or more, or a bridge has given up
	// on the message, which it may keep as a dead letter.
	DropRefused DropReason = "refused"
	// DropSessionEnded: the session ended before the message was acknowledged.
	DropSessionEnded DropReason = "session_ended"
	// DropPeerQueueFull: the message has QoS 0, and the queue for another node is full.
	DropPeerQueueFull DropReason = "peer_full"
	// DropNotServing: this node has no lease, because it cannot reach the majority of its cluster.
	DropNotServing DropReason = "not_serving"
	// DropStoreAway: the message would have to be stored, but the Storage fails.
	DropStoreAway DropReason = "store_away"
	// DropNotAuthorized: the publisher may not publish to the topic, or the subscriber may no
	// longer subscribe to it.
	DropNotAuthorized DropReason = "not_authorized"
	// DropRateLimited: the publisher was too fast; see RateRefuse.
	DropRateLimited DropReason = "rate_limited"
	// DropIntercepted: an interceptor refused the message.
	DropIntercepted DropReason = "intercepted"
	// DropBrokerFull: a limit of WithTotalLimits or of a tenant is reached,
	// or the queues in memory exceed their part of WithMemoryLimit.
	DropBrokerFull DropReason = "broker_full"
	// DropBacklogFull: the limit of WithBacklogLimit is reached, or the disk of a node is nearly
	// full, or a bridge has no space for more; see WithRefuseWhenFull. The publisher is told.
	DropBacklogFull DropReason = "backlog_full"
	// DropMemory: the process uses too much memory; see WithMemoryLimit.
	DropMemory DropReason = "memory"
	// DropOverLimit: the message exceeds Limits.TopicLevels, TopicLength or UserProperties, or the
	// size that a cluster stores; see Limits.MaximumPacketSize. Or it has QoS 2, which a single
	// broker on a [ShardedStorage] refuses from persistent sessions.
	DropOverLimit DropReason = "over_limit"
	// DropOffline: the message has QoS 0, and the client of a persistent session, all members of
	// the shared group, or the broker at the other end of a bridge, are disconnected.
	DropOffline DropReason = "offline"
	// DropCleared: the queue was emptied by Broker.ClearQueue, or a dead letter was discarded.
	DropCleared DropReason = "cleared"
	// DropReplaced: a later message of the topic has taken its place in a bridge's queue; see
	// BridgeSubscription.LatestOnly.
	DropReplaced DropReason = "replaced"
	// DropDeadLettersFull: the message was the oldest dead letter of a bridge, and the limit of
	// WithDeadLetterLimits is reached.
	DropDeadLettersFull DropReason = "dead_letters_full"
)

// Publish publishes a message from the application. With QoS 1 and 2 it returns when all matching
// sessions have the message, which is when a client would get its acknowledgement. With QoS 0 it
// returns when the message has been sent on its way. The broker does not keep the slices of m.
//
// A key that has come with a received message is not published again; see [Message.ID]. If m is a
// changed or unchanged copy of a Message with an ID, it gets a key that is derived from that ID,
// and equal parts of one message get different keys. If only the properties were passed on, the key
// is removed.
//
// The Authenticator, the Authorizer and publish interceptors are not called. If too many messages
// wait for the storage or for another node, Publish blocks until there is space or ctx ends. Errors
// have a reason code; see [ReasonCodeOf].
//
// While a queue, the disk, a tenant or the memory has no space for a message of QoS 1 or 2, Publish
// waits in line with the clients, until the deadline of ctx or for 5 seconds if ctx has none. It
// then returns Quota exceeded (0x97), and nobody has the message. A call that follows keeps the
// place in the line. A hook, or the handler of a [WithSubscription], gets that error at once.
//
// If this node is not serving, Publish waits for up to 5 seconds, because the cluster may be
// electing a leader. Then it returns [ErrNotServing], with the reason code Server unavailable
// (0x88), and the message is not delivered to anybody. After Start it waits in the same way until
// [WithSubscription], the bridges and the message rules have subscribed. During [Broker.Shutdown]
// it works until the last client has left.
func (b *Broker) Publish(ctx context.Context, m Message) error {
	if err := b.checkPrefixOrder(m.TopicName); err != nil {
		return err
	}
	return publicError(partsOf(b).engine.Publish(ctx, m.toPublish()))
}

// PublishBatch is [Broker.Publish] for many messages, and returns the result of each at its index.
// It routes them in their order, and does not wait for one before it starts the next. The messages
// therefore share commits, as those of a client do, which gives much higher throughput than calling
// Publish in a loop.
//
// A message waits for space as in Publish, or for up to a second in a hook or a handler. If it is
// then refused before it is routed, so are the later messages of its topic, which you can publish
// again in their order, and no further message waits. Other errors do not stop later messages, and
// neither does a refusal that comes from the store or from another node afterwards. If ctx ends,
// all messages without a result get its error, and subscribers may have some of them.
func (b *Broker) PublishBatch(ctx context.Context, messages []Message) []error {
	results := make([]error, len(messages))
	valid := make([]engine.Message, 0, len(messages))
	isForUsers := access.IsForUsers(ctx)
	for i := range messages {
		m := messages[i].toPublish()
		if isForUsers {
			m.OnBehalfOf, m.User = m.Publisher, messages[i].User
		}
		if results[i] = b.checkPrefixOrder(m.TopicName); results[i] == nil {
			valid = append(valid, m)
		}
	}
	published := partsOf(b).engine.PublishBatch(ctx, valid)
	for i := range results {
		if results[i] == nil {
			results[i] = publicError(published[0])
			published = published[1:]
		}
	}
	return results
}

// Send gives a message to one client, on whichever node that is, and to no subscriber. The client
// needs no subscription, but the [Authorizer] must allow it to subscribe to the topic. The topic
// starts with the client's [TenantPrefix] and mount point, if it has any. QoS may be 0 or 1.
//
// Send applies backpressure: it waits, until ctx ends, while the client is a few hundred messages
// behind. With QoS 1 it returns when the session has the message, as safely as a published one. The
// client may get it twice if a node fails meanwhile.
//
// The error is [ErrNoSession] for an unknown client. For an offline client, it is [ErrNotConnected]
// with QoS 0, and an [*Error] with Quota exceeded (0x97) if its queue is half full. The permissions
// of such a client are checked when it returns.
//
// The error is [ErrInvalidArgument] if the topic is outside the client's tenant or mount point, or
// if the ClientID belongs to a system session.
//
// The broker reads no acknowledgement from a client while a hook runs for it. So a hook that sends
// many messages to its own client must do so on another goroutine, or Send waits until ctx ends.
func (b *Broker) Send(ctx context.Context, clientID string, m Message) error {
	return inspectError(partsOf(b).inspector.Send(ctx, clientID, m.toEngine()))
}

// Retained returns the retained messages whose topics match a TopicFilter. All nodes of a cluster
// have the same ones. If this node is not serving, Retained waits for up to 5 seconds, and then
// returns [ErrNotServing].
func (b *Broker) Retained(filter string) ([]Message, error) {
	found, err := partsOf(b).engine.Retained(filter)
	var list []Message
	for i := range found {
		list = append(list, publicMessage(&found[i]))
	}
	return list, publicError(err)
}

// Request publishes a message and waits for the first response, using the Request / Response
// pattern of MQTT 5.0 (section 4.10). The responder may be on any node. It publishes its response
// to the Response Topic of the request, with the same Correlation Data. For devices with MQTT 3,
// see [Broker.RequestMatching].
//
// Request generates the Response Topic and the Correlation Data if m does not have them, which lets
// all requests share one subscription. The generated topic is one level below "response/", where
// responders must be allowed to publish. A device with a mount point responds below that, as in
// "acme/response/…". A bridge to the responder's broker needs a rule without a prefix that brings
// "response/+" in.
//
// If no subscription on any node matches m, and m is not retained, Request returns at once. The
// error is then an [*Error] with the reason code [packets.NoMatchingSubscribers].
//
// Use a ctx with a deadline: there is no other error if nobody responds. The deadline, rounded up
// to a second, is also the Message Expiry Interval, unless m has one. So a device that is offline
// does not get the request after that. But MQTT repeats a QoS 1 or 2 message that was sent already,
// also to a connection that was dead [MQTT-4.4.0-1]; use QoS 0 to rule that out.
//
// The broker reads nothing from a client while a hook runs for it. So a hook must make a request to
// its own client on another goroutine.
func (b *Broker) Request(ctx context.Context, m Message) (response Message, err error) {
	p := &m.Properties
	topic := p.ResponseTopic.Value
	generated := !p.ResponseTopic.Set
	shared := p.CorrelationData == nil
	switch {
	case generated && shared:
		topic = partsOf(b).responseTopic
	case generated: // the Correlation Data may be the same in several requests
		topic = newResponseTopic()
	}
	p.ResponseTopic = packets.Some(topic)
	if p.CorrelationData == nil {
		p.CorrelationData = []byte(rand.Text())
	}
	filters := []string{topic}
	if generated {
		filters = responseFilters(m.TopicName, topic)
	}
	request := m.TopicName
	correlation := bytes.Clone(p.CorrelationData)
	matches := func(r *engine.Message) bool {
		return bytes.Equal(r.Properties.CorrelationData, correlation) &&
			strings.HasPrefix(request, strings.TrimSuffix(r.TopicName, topic))
	}
	response, err = b.request(ctx, m, &inproc.Expected{
		Filters: filters, Again: shared || !generated, Correlation: correlation, Matches: matches,
	})
	if !generated && errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w; a device with a mount point gets only a Response Topic below it", err)
	}
	return response, err
}

// responseFilters returns the filters for a generated Response Topic. The response is in the tenant
// of the request, and any further levels of the request's topic may be a mount point.
func responseFilters(request, topic string) []string {
	filters := []string{topic}
	var base string
	tenant, own := SplitTenant(request)
	if tenant != "" {
		base = TenantPrefix("+")
		filters = append(filters, base+topic)
	}
	for depth := range min(strings.Count(own, "/"), maxMountLevels) {
		filters = append(filters, base+strings.Repeat("+/", depth+1)+topic)
	}
	return filters
}

// maxMountLevels is the most levels of a mount point below which Request finds a response.
const maxMountLevels = 8

func newResponseTopic() string { return session.ResponsePrefix + rand.Text() }

// RequestMatching is [Broker.Request] for a device that puts an ID into the topic or the payload of
// its reply, as those with MQTT 3 do. It publishes m, and returns the first message that matches
// the filter and for which isReply returns true.
//
// A message goes to one request only. It is offered first to the requests whose topic names the
// same device, which means that it shares a level that other requests lack, and then to all, the
// oldest first. A large number of open requests is therefore cheap if both topics name the device,
// or if the replies come in order.
//
// Use the same filter for all requests, such as "devices/+/reply". They then share a subscription,
// which stays for a minute after the last one. A new filter costs a round trip through the cluster.
//
// isReply is called on another goroutine, for each such message while the request waits. It must
// not block, and should compare the topic before it parses the payload.
func (b *Broker) RequestMatching(ctx context.Context, m Message, filter string,
	isReply func(Message) bool,
) (reply Message, err error) {
	if isReply == nil || strings.HasPrefix(filter, "$share/") {
		return Message{}, fmt.Errorf("%w: RequestMatching needs a function, and a filter that is "+
			"not shared", ErrInvalidArgument)
	}
	matches := func(r *engine.Message) bool { return isReply(publicMessage(r)) }
	return b.request(ctx, m, &inproc.Expected{
		Filters: []string{filter}, Again: true, Matches: matches, Topic: m.TopicName,
	})
}

// request publishes m and waits for its reply; see inproc.Replies.Await.
func (b *Broker) request(ctx context.Context, m Message, e *inproc.Expected) (Message, error) {
	if err := partsOf(b).engine.AwaitRunning(ctx); err != nil {
		return Message{}, err
	}
	if err := b.refuseOnWitness(); err != nil {
		return Message{}, err
	}
	if err := b.checkFilters(e.Filters); err != nil {
		return Message{}, err
	}
	if err := b.checkPrefixOrder(m.TopicName); err != nil {
		return Message{}, err
	}
	sent := false
	p := partsOf(b)
	reply, err := p.replies.Await(ctx, p.engine, e, func() error {
		if deadline, ok := ctx.Deadline(); ok && !m.Properties.MessageExpiryInterval.Set {
			seconds := min(max(1, math.Ceil(time.Until(deadline).Seconds())), math.MaxUint32)
			m.Properties.MessageExpiryInterval = packets.Some(uint32(seconds))
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		err := p.engine.PublishRequest(ctx, m.toPublish())
		sent = err == nil || errors.Is(err, engine.ErrNoSubscribers)
		return err
	})
	if err != nil && sent {
		return Message{}, fmt.Errorf("shoal: no response to the request on %q: %w", m.TopicName, err)
	}
	return publicMessage(&reply), publicError(err)
}

// handledTopic returns the topic in "$name/argument/topic", if a publish handler has the name.
func (b *Broker) handledTopic(name string) (topic string, ok bool) {
	if !strings.HasPrefix(name, "$") {
		return "", false
	}
	levels := strings.SplitN(name, "/", 3)
	isNamed := func(h handler) bool { return h.name == levels[0] }
	if len(levels) < 3 || !slices.ContainsFunc(partsOf(b).cfg.handlers, isNamed) {
		return "", false
	}
	return levels[2], true
}

// checkPrefixOrder returns an error for a topic that has the prefix of a tenant in front of the
// name of a publish handler. The handler would not get the message, and nor would anybody else.
func (b *Broker) checkPrefixOrder(name string) error {
	tenant, own := SplitTenant(name)
	if tenant == "" {
		return nil
	}
	topic, handled := b.handledTopic(own)
	if !handled {
		return nil
	}
	return &Error{
		ReasonCode: packets.TopicNameInvalid,
		Reason: fmt.Sprintf("the prefix of the tenant belongs to the message's own topic: write %.200q",
			strings.TrimSuffix(own, topic)+TenantPrefix(tenant)+topic),
	}
}
