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

	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/packets"
)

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
	Drops    []DropCount // see ClientDetail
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
// A client without a session is a result, and no error. The error is an [*UnansweredError] if the
// client's node does not answer. While this node does not serve, see [Broker.Clients].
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
	// Address follows the clients in a network, also those that are refused.
	Address netip.Prefix
	// Filter follows the messages whose topics match a TopicFilter, and the subscriptions that
	// overlap with it.
	Filter string
	// Duration is when the trace ends. Default one minute, at most one hour.
	Duration time.Duration
	// MaxEvents is after how many events it ends. Default 10,000, at most 1,000,000.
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
// limits of o, when ctx ends, or with [Trace.Close]. It also works while this node does not serve.
//
// Each node takes part in at most 8 traces at a time; a further one fails with Quota exceeded
// (0x97). A trace never makes clients wait: if the caller reads too slowly, events are lost, and a
// TraceGap says how many.
func (b *Broker) Trace(ctx context.Context, o TraceOptions) (*Trace, error) {
	t, err := partsOf(b).inspector.Trace(ctx, inspect.TraceOptions(o))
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
