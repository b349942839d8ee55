package shoal

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"iter"
	"math"
	"net"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Publish publishes a message from the program. With QoS 1 and 2 it returns when all matching
// sessions have the message, which is when a client would get its acknowledgement. With QoS 0
// it returns when the message has been sent on its way. The broker does not keep the slices of
// m.
//
// The Authenticator, the Authorizer and publish interceptors are not called. If too many
// messages wait for the storage or for another node, Publish blocks until there is room or ctx
// ends. Errors have a reason code; see [ReasonCodeOf].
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
	return publicError(partsOf(b).engine.Publish(ctx, m.toEngine()))
}

// Send gives a message to one client, on whichever node that is, and to no subscriber. The client
// needs no subscription, but the [Authorizer] must allow it to subscribe to the topic. The topic
// begins with the client's [TenantPrefix] and mount point, if it has any. QoS may be 0 or 1.
//
// Send goes at the client's pace: it waits, until ctx ends, while the client is a few hundred
// messages behind. With QoS 1 it returns when the session has the message, as safely as a published
// one. The client may get it twice if a node fails meanwhile.
//
// The error is [ErrNoSession] for an unknown client. For one that is away, it is [ErrNotConnected]
// with QoS 0, and an [*Error] with Quota exceeded (0x97) if its queue is half full. The rights of
// such a client are checked when it returns. A cluster needs format level 8.
//
// The error is [ErrInvalidArgument] if the topic is not one of the client. It is the same if a hook
// would have to wait for its own client, which acknowledges nothing until the hook has returned.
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

// SubscribeOptions are the options of [Broker.Subscribe]. The zero value means QoS 0 and
// default limits.
type SubscribeOptions struct {
	QoS packets.QoS
	// Buffer and BufferBytes limit the messages that wait for Next, by number and by size.
	// Defaults 1,024 and 16 MiB. A message that does not fit is dropped, with the reason
	// queue_full. If Limits.WhenFull is QueueWait, the broker slows down the publishers of QoS
	// 1 and 2 instead, as long as the program continues to call Next. An empty buffer accepts a
	// message of any size. Retained messages for new filters do not need the buffer.
	Buffer      int
	BufferBytes int
	// RetainHandling and RetainAsPublished have the same meaning as in a SUBSCRIBE packet.
	RetainHandling    byte
	RetainAsPublished bool
	// Name gives the subscription a persistent session like that of a client. After a restart,
	// or on another node of the cluster, it continues with the messages that have arrived in
	// the meantime. Messages of QoS 0 arrive only while the subscription is open.
	// Limits.QueuedMessages, QueuedBytes and WhenFull apply to its queue; see also
	// WithRefuseWhenFull. A Name consists of letters, digits and the characters - _ .
	//
	// In a cluster only one subscription with the same Name is active at a time; Subscribe waits
	// until this one is. When another one takes over, Next returns ErrTakenOver. When this node
	// leaves the cluster, Next returns ErrNotServing. In both cases, messages that were not
	// acknowledged are delivered again. If the node fails, those that were acknowledged last may be
	// delivered again too, even at QoS 2.
	//
	// If the session has filters of an earlier subscription that are not among the new ones,
	// they are removed.
	Name string
	// AcknowledgeByHand keeps each message of QoS 1 and 2 in the session until the program
	// calls Message.Acknowledge or Message.Refuse. Next returns no more messages than Buffer
	// and BufferBytes allow before that. By default Next acknowledges each message.
	// AcknowledgeByHand needs a Name, and raises a QoS of 0 to 1.
	AcknowledgeByHand bool
	// Expiry is how long the session of a Name is kept while there is no subscription with that
	// Name. By default it does not expire.
	Expiry time.Duration
	// SkipWhenFull is for a program that only looks at the traffic. A message that does not fit
	// into the buffer is left out: no publisher is slowed down, and it counts in
	// Subscription.Skipped and not as dropped. It needs a subscription without a Name, and has no
	// effect on shared filters.
	SkipWhenFull bool
}

// Subscription receives messages for the program. [Broker.Subscribe] makes one.
type Subscription struct {
	inner  any                            // see partsOf
	listed interface{ Remove(inner any) } // the list in the status; nil unless it is there
}

// namedOf returns nil for a subscription without a Name.
func namedOf(l *Subscription) *inproc.Subscription {
	named, _ := l.inner.(*inproc.Subscription)
	return named
}

// unnamedOf is for a subscription without a Name.
func unnamedOf(l *Subscription) *engine.LocalSubscription {
	return l.inner.(*engine.LocalSubscription)
}

// Subscribe subscribes the program to one or more TopicFilters, which may be
// "$share/group/filter". When it returns, the subscription is active on all nodes of the
// cluster, and receives every message that is published from then on. Close it when it is no
// longer needed.
//
// A filter for which no message could ever come is [ErrInvalidArgument]. One that begins with
// "$stream/" is such a filter if the broker has streams; package streams reads these.
func (b *Broker) Subscribe(ctx context.Context, filters []string,
	opts SubscribeOptions,
) (*Subscription, error) {
	if err := b.checkFilters(filters); err != nil {
		return nil, err
	}
	sub, err := b.subscribe(ctx, filters, opts)
	if err == nil && !opts.SkipWhenFull {
		list := &partsOf(b).program.Subscriptions
		list.Add(sub.inner, opts.Name, filters)
		sub.listed = list
	}
	return sub, err
}

func (b *Broker) subscribe(ctx context.Context, filters []string, opts SubscribeOptions,
) (*Subscription, error) {
	if err := partsOf(b).engine.AwaitRunning(ctx); err != nil {
		return nil, err
	}
	if err := b.refuseOnWitness(); err != nil {
		return nil, err
	}
	if len(filters) == 0 {
		return nil, errors.New("shoal: Subscribe: filters is empty; name at least one")
	}
	if opts.Name != "" {
		if opts.SkipWhenFull {
			return nil, errors.New("shoal: Subscribe: a subscription with a Name keeps its messages; leave out Name or SkipWhenFull")
		}
		if err := validateName(opts.Name); err != nil {
			return nil, fmt.Errorf("shoal: Subscribe: Name %q: %w", opts.Name, err)
		}
		if opts.AcknowledgeByHand {
			opts.QoS = max(opts.QoS, 1) // a session keeps no message of QoS 0
		}
		o := inproc.Options{SubscribeOptions: engine.SubscribeOptions(opts)}
		clientID := engine.ReservedPrefix + opts.Name
		sub, err := inproc.Subscribe(ctx, partsOf(b).engine, clientID, filters, o)
		if err != nil {
			return nil, publicError(err)
		}
		return &Subscription{inner: sub}, nil
	}
	if opts.AcknowledgeByHand || opts.Expiry != 0 {
		return nil, errors.New("shoal: Subscribe: AcknowledgeByHand and Expiry need a Name: only a session keeps messages")
	}
	sub, err := partsOf(b).engine.Subscribe(ctx, filters, engine.SubscribeOptions(opts))
	if err != nil {
		return nil, publicError(err)
	}
	return &Subscription{inner: sub}, nil
}

// validateName reports what is wrong with the Name of a subscription or a bridge.
func validateName(name string) error {
	if name == "" || len(name) > 128 {
		return fmt.Errorf("it has %d bytes; use 1 to 128", len(name))
	}
	for _, r := range name {
		switch {
		case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9', r == '-', r == '_',
			r == '.':
		default:
			return fmt.Errorf("it contains %q; use letters, digits, and the characters - _ . alone",
				r)
		}
	}
	return nil
}

// Next waits for the next message, until ctx ends. Only one goroutine at a time may call it.
//
// After Close it returns the remaining messages, and then [ErrClosed]. A subscription with a
// Name returns an error as soon as it has ended; the remaining messages stay in its session. It
// returns no message while this node does not serve, because another node may have taken over.
func (l *Subscription) Next(ctx context.Context) (Message, error) {
	if namedOf(l) == nil {
		m, err := unnamedOf(l).Next(ctx)
		return publicMessage(&m), publicError(err)
	}
	m, delivery, err := namedOf(l).Next(ctx)
	public := publicMessage(&m)
	if delivery != nil {
		public.delivery = delivery
	}
	return public, publicError(err)
}

// All returns an iterator over the messages of the subscription:
//
//	for m, err := range sub.All(ctx) {
//		if err != nil {
//			return err
//		}
//		…
//	}
//
// err is nil for each message. If [Subscription.Next] fails, the loop gets its error once, and
// ends. After Close the loop ends without an error.
func (l *Subscription) All(ctx context.Context) iter.Seq2[Message, error] {
	return func(yield func(Message, error) bool) {
		for {
			m, err := l.Next(ctx)
			if err == ErrClosed { //nolint:errorlint // Next returns it as it is after Close
				return
			}
			if !yield(m, err) || err != nil {
				return
			}
		}
	}
}

// Each calls fn for each message, one after another, on the calling goroutine. It returns nil
// after Close, or the error of [Subscription.Next], such as that of ctx.
func (l *Subscription) Each(ctx context.Context, fn func(Message)) error {
	for m, err := range l.All(ctx) {
		if err != nil {
			return err
		}
		fn(m)
	}
	return nil
}

// Skipped returns how many messages were left out so far; see SubscribeOptions.SkipWhenFull.
func (l *Subscription) Skipped() uint64 {
	if namedOf(l) != nil {
		return 0
	}
	return unnamedOf(l).Skipped()
}

// Remove closes a subscription with a Name and deletes its session, with all messages in it.
func (l *Subscription) Remove() error {
	l.unlist()
	if namedOf(l) == nil {
		return unnamedOf(l).Close()
	}
	namedOf(l).Remove()
	return nil
}

// Close ends the subscription. If it has a Name, its session is kept. Close may be called more
// than once.
func (l *Subscription) Close() error {
	l.unlist()
	if namedOf(l) == nil {
		return unnamedOf(l).Close()
	}
	return namedOf(l).Close()
}

func (l *Subscription) unlist() {
	if l.listed != nil {
		l.listed.Remove(l.inner)
	}
}

// Request publishes a message and waits for the first response, using the Request / Response
// pattern of MQTT 5.0 (section 4.10). The responder may be on any node. It publishes its response
// to the Response Topic of the request, with the same Correlation Data. For devices with MQTT 3,
// see [Broker.RequestMatching].
//
// Request generates both of them if m does not have them, which lets all requests share one
// subscription. The generated topic is one level below "response/", where responders must be
// allowed to publish. A device with a mount point responds below that, as in "acme/response/…".
// A bridge to the responder's broker needs a rule without a prefix that brings "response/+" in.
//
// Use a ctx with a deadline: there is no other error if nobody responds. The deadline, rounded up
// to a second, is also the Message Expiry Interval, unless m has one. So a device that is away does
// not get the request after that. But MQTT repeats a message of QoS 1 or 2 that was sent already,
// also to a connection that was dead [MQTT-4.4.0-1]; QoS 0 excludes that.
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
	response, err = b.request(ctx, m, filters, shared || !generated, matches)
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
// the filter and for which isReply returns true. Each goes to the oldest request that takes it.
//
// Use the same filter for all requests, such as "devices/+/reply". They then share a subscription,
// which stays for a minute after the last one. A new filter costs a round through the cluster.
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
	return b.request(ctx, m, []string{filter}, true, matches)
}

// request publishes m and waits for its reply; see inproc.Replies.Await.
func (b *Broker) request(ctx context.Context, m Message, filters []string, again bool,
	matches func(*engine.Message) bool,
) (Message, error) {
	if err := partsOf(b).engine.AwaitRunning(ctx); err != nil {
		return Message{}, err
	}
	if err := b.refuseOnWitness(); err != nil {
		return Message{}, err
	}
	if err := b.checkFilters(filters); err != nil {
		return Message{}, err
	}
	sent := false
	p := partsOf(b)
	reply, err := p.replies.Await(ctx, p.engine, filters, again, matches, func() error {
		if deadline, ok := ctx.Deadline(); ok && !m.Properties.MessageExpiryInterval.Set {
			seconds := min(max(1, math.Ceil(time.Until(deadline).Seconds())), math.MaxUint32)
			m.Properties.MessageExpiryInterval = packets.Some(uint32(seconds))
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		err := b.Publish(ctx, m)
		sent = err == nil
		return err
	})
	if err != nil && sent && inproc.IsInHook() {
		err = fmt.Errorf("%w; this call is in a hook, whose own client cannot answer until the hook "+
			"has returned: make the request on another goroutine", err)
	}
	if err != nil && sent {
		return Message{}, fmt.Errorf("shoal: no response to the request on %q: %w", m.TopicName, err)
	}
	return publicMessage(&reply), publicError(err)
}

// Dial connects to the broker without using the network. The program speaks MQTT over the
// connection, like any client. The name of the connection's listener is "inprocess". The client is
// connected to this node.
//
// The connection is also a [sync.Locker]. paho.golang holds that lock while it writes the parts of
// a packet, so that those of another packet do not come between them.
func (b *Broker) Dial(ctx context.Context) (net.Conn, error) {
	if err := b.refuseOnWitness(); err != nil {
		return nil, err
	}
	return partsOf(b).engine.Dial(ctx)
}
