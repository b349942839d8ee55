package shoal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/deadletters"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/inspect"
	"github.com/shoalmq/shoal/internal/operate/reshape"
	"github.com/shoalmq/shoal/internal/operate/wiring"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Bridge exchanges messages with another system. It has a persistent session, in which messages
// for the other system wait until the bridge has acknowledged them. All nodes of a cluster must
// have the same bridges. Each message crosses a bridge once, not once per node.
//
// If a Bridge has the methods of a hook, New registers it as a hook as well (see [WithHook]).
// If it has a method Validate() error, [New] calls that to check the configuration. Package
// bridge/bridgetest tests an implementation.
type Bridge interface {
	// Name returns the name of the bridge, which must be unique in a broker and the same on all
	// nodes of a cluster. It may contain letters, digits and the characters - _ .
	Name() string
	// Bind is called once, before any client connects. It must return at once. A bridge that
	// publishes outside Run, for example from a hook, should store h.
	Bind(h *BridgeHost)
	// Run exchanges messages until ctx ends, which happens when the broker shuts down. It may
	// use several goroutines, but must wait for them before it returns.
	//
	// A bridge that takes messages calls [BridgeHost.Subscribe] first, before it connects to the
	// other system. Clients and publishers wait until it has subscribed, so that it misses no
	// message. They wait for two seconds if it does not call Subscribe, or does not call it again
	// after its context has ended. A bridge that only publishes avoids this delay by subscribing
	// without filters.
	//
	// If Run returns an error or panics, the broker calls it again after half a second, and
	// doubles the pause after each further failure, up to 30 seconds. If the other system is
	// temporarily unreachable, Run should retry by itself instead of returning, because the
	// bridge then keeps its session.
	Run(ctx context.Context, h *BridgeHost) error
}

// WithBridge adds a bridge to another system. It may be used several times. The broker needs
// persistent storage for a bridge, including one from [Broker.AddBridge]; see [WithMemoryOnly].
func WithBridge(br Bridge) Option { return func(c *config) { c.bridges = append(c.bridges, br) } }

// AddBridge adds a bridge while the broker runs. If a bridge had its name before, it continues with
// that session. Hooks cannot be added later, so br must not have hook methods. It affects only this
// node; call it on each.
//
// AddBridge returns when the bridge has subscribed, so that it gets every message from then on. If
// that takes more than 5 seconds, AddBridge returns nil earlier, and the status reports a problem.
// New clients and [Broker.Publish] go on waiting for the bridge.
func (b *Broker) AddBridge(br Bridge) error {
	if err := b.refuseOnWitness(); err != nil {
		return err
	}
	if err := checkBridge("AddBridge", br); err != nil {
		return errs.Invalid(err)
	}
	if err := checkNoHook("AddBridge", br); err != nil {
		return errs.Invalid(err)
	}
	if err := partsOf(b).cfg.needPlace("AddBridge", "a bridge"); err != nil {
		return err
	}
	return partsOf(b).program.Bridges.Add(adaptBridge(b, br))
}

// RemoveBridge stops a bridge that has no methods of a hook, and waits for it until ctx ends. Its
// session stays, and goes on collecting messages; [Broker.DeleteConsumer] ends it. It affects only
// this node; call it on each.
//
//go:noinline
func (b *Broker) RemoveBridge(ctx context.Context, name string) error {
	return partsOf(b).program.Bridges.Remove(ctx, name)
}

// addBridges checks the bridges, and registers them as hooks.
func (b *Broker) addBridges() error {
	var errs []error
	names := make(map[string]bool)
	for _, br := range partsOf(b).cfg.bridges {
		errs = append(errs, checkBridge("WithBridge", br))
		if br == nil {
			continue
		}
		name := br.Name()
		if names[name] {
			errs = append(errs, fmt.Errorf("shoal: WithBridge: two bridges have the Name %q; give each its own", name))
		}
		names[name] = true
		_, err := partsOf(b).hooks.add(fmt.Sprintf("WithBridge %q", name), br)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// checkBridge checks the name and the configuration of a bridge that the function caller has got.
func checkBridge(caller string, br Bridge) error {
	if br == nil {
		return fmt.Errorf("shoal: %s: nil", caller)
	}
	var errs []error
	name := br.Name()
	if err := naming.ValidateName(name); err != nil {
		errs = append(errs, fmt.Errorf("shoal: %s: %T: Name %q: %w", caller, br, name, err))
	}
	if v, ok := br.(interface{ Validate() error }); ok {
		if err := v.Validate(); err != nil {
			errs = append(errs, fmt.Errorf("shoal: %s %q: %w", caller, name, err))
		}
	}
	return errors.Join(errs...)
}

// checkNoHook returns an error if a bridge is a hook, because hooks are fixed by New.
func checkNoHook(caller string, br Bridge) error {
	found, err := new(hooks).add(caller, br)
	if found {
		return fmt.Errorf("shoal: %s %q: it has the methods of a hook, and hooks cannot change; "+
			"give those to WithHook in a value of their own", caller, br.Name())
	}
	return err
}

func adaptBridge(b *Broker, br Bridge) wiring.Bridge {
	h := new(BridgeHost)
	return wiring.Bridge{
		Name: br.Name(),
		Bind: func(host *wiring.BridgeHost) {
			h.inventoryHandle = b.inventoryHandle
			h.b = b
			h.host = host
			br.Bind(h)
		},
		Run:          func(ctx context.Context) error { return br.Run(ctx, h) },
		CheckRemoval: func() error { return checkNoHook("RemoveBridge", br) },
	}
}

// BridgeState is the state of a bridge on this node.
type BridgeState string

// The states of a bridge.
const (
	BridgeWaiting BridgeState = "waiting" // it has not started
	BridgeStandby BridgeState = "standby" // another node has its session, so it waits
	BridgeRunning BridgeState = "running"
	BridgeFailed  BridgeState = "failed" // Run returned an error and will be called again
	BridgeStopped BridgeState = "stopped"
)

// BridgeObserver is called for each change of a bridge's state on this node. It is a hook; see
// [WithHook].
type BridgeObserver interface {
	BridgeChanged(e BridgeEvent)
}

// BridgeEvent describes the new state of a bridge for a [BridgeObserver].
type BridgeEvent struct {
	Bridge string
	State  BridgeState
	Err    error // for BridgeFailed
}

// BridgeStatus describes a bridge on this node; see [Broker.Bridges].
type BridgeStatus struct {
	Name     string
	State    BridgeState
	Since    time.Time // when State began
	Err      error     // the last error, or nil
	Restarts uint64    // how often Run was called again after an error
	// Queued and QueuedBytes are the number and the size of the messages in all queues of the
	// bridge that are on this node. They include messages that are not acknowledged yet.
	Queued      int
	QueuedBytes int
	OldestAge   time.Duration // since the first of these messages has arrived
	Delivered   uint64        // messages that the bridge has acknowledged, and has not set aside
	Published   uint64        // messages from the bridge that were accepted
	Failed      uint64        // messages from the bridge that were not accepted
	Lag         int64         // messages that wait in the other system; see BridgeHost.SetLag
	Duplicates  uint64        // the part of Delivered that the other system had already

	// Problem explains why the bridge is not delivering, or is "". It is set if the bridge has
	// called BridgeHost.SetProblem, if its Run fails, if dead letters cannot be stored, or if the
	// bridge has finished none of its waiting messages for 30 seconds. It is also set if the bridge
	// produces many dead letters: ten in a row, or ten within five minutes that make up at least 1%
	// of its messages.
	Problem      string
	ProblemSince time.Time
	SetAside     uint64 // dead letters that the bridge has made on this node
	// DeadLetters and DeadLetterBytes are the number and the size of the dead letters that are
	// kept, if they are on this node. The size is what WithDeadLetterLimits limits.
	DeadLetters     int
	DeadLetterBytes int

	Queues []BridgeQueue // those that are on this node, sorted by name
}

// BridgeQueue describes one queue of a bridge; see [BridgeHost.SubscribeQueues].
type BridgeQueue struct {
	Name        string // "" for the main queue
	Queued      int    // as in BridgeStatus
	QueuedBytes int
	OldestAge   time.Duration
	// Dropped counts the messages for which the queue had no space, or that have become too old.
	// Replaced counts those that LatestOnly has left out. Both start at 0 when the broker starts,
	// or the queue comes to this node.
	Dropped, Replaced uint64
}

// Bridges returns the status of the bridges on this node, in the order of their registration.
func (b *Broker) Bridges() []BridgeStatus {
	return reshape.To[[]BridgeStatus](partsOf(b).program.Bridges.Statuses())
}

// BridgeHost is the broker as a [Bridge] sees it. Its methods may be called on any goroutine.
type BridgeHost struct {
	inventoryHandle // for inventory.Of

	b    *Broker
	host any // see hostOf
}

// hostOf returns the internal part of a BridgeHost. See partsOf.
func hostOf(h *BridgeHost) *wiring.BridgeHost { return h.host.(*wiring.BridgeHost) }

// Name returns the name of the bridge.
//
//go:noinline
func (h *BridgeHost) Name() string { return hostOf(h).Name() }

// ClientID returns the ClientID of the bridge's session, which is also the Publisher of its
// messages.
//
//go:noinline
func (h *BridgeHost) ClientID() string { return hostOf(h).ClientID() }

// Node returns the name of this node, or "" without a cluster.
//
//go:noinline
func (h *BridgeHost) Node() string {
	return partsOf(h.b).engine.NodeName()
}

// Logger returns a logger that adds the name of the bridge.
//
//go:noinline
func (h *BridgeHost) Logger() *slog.Logger { return hostOf(h).Logger() }

// Topic returns the full name of a topic that is reserved for the bridge; clients can neither
// publish nor subscribe to it. Use it to collect messages from all nodes: the bridge publishes
// there on each node, for example what its hooks observe, and subscribes to the topic where it
// runs.
func (h *BridgeHost) Topic(name string) string { return h.ClientID() + "/" + name }

// Retained is [Broker.Retained] for a bridge that sends retained messages again. They have the ID
// and the Time with which its subscription has delivered them. Acknowledge has no effect on them.
func (h *BridgeHost) Retained(filter string) (list []Message, err error) {
	err = partsOf(h.b).engine.EachRetained(filter, func(stored *session.Message, now int64) {
		m := publicMessage(new(engine.MessageOf(stored, now)))
		m.delivery = inproc.Finished(inproc.StampOf(stored))
		list = append(list, m)
	})
	return list, publicError(err)
}

// Publish is [Broker.Publish] with the bridge as the publisher. The bridge does not receive its
// own messages (see [BridgeHost.Subscribe]).
func (h *BridgeHost) Publish(ctx context.Context, m Message) error {
	done := make(chan error, 1)
	if err := h.PublishAsync(ctx, m, func(err error) { done <- err }); err != nil {
		return err
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-partsOf(h.b).engine.Done():
		return ErrClosed
	}
}

// PublishAsync publishes a message without waiting until it is accepted. It calls the callback then
// once all matching sessions have the message, or with an error if they do not get it. then is
// called on any goroutine and must not block. If PublishAsync itself returns an error, it does not
// call then.
//
// Messages are routed in the order of the calls, so PublishAsync waits for space in a full queue as
// [Broker.Publish] does. The caller must limit how many messages are outstanding.
func (h *BridgeHost) PublishAsync(ctx context.Context, m Message, then func(error)) error {
	return publicError(hostOf(h).Publish(ctx, m.toPublish(), then))
}

// Forward is PublishAsync for a message that only the bridge with the name to gets, whatever its
// filters are. That bridge must subscribe with Inbox; Forward waits while it starts. If there is no
// such bridge, the error has the reason code Topic Name invalid (0x90).
//
// m is a message that this bridge has received, and may have changed. It keeps its Publisher, its
// User and its Time. Its ID for the receiver is derived from its original ID and from key, so the
// receiver can recognise duplicates too. Give different keys to the messages that are made from the
// same one.
func (h *BridgeHost) Forward(ctx context.Context, to, key string, m Message, then func(error),
) error {
	return publicError(hostOf(h).Forward(ctx, to, key, m.receivedToEngine(), deliveryOf(&m), then))
}

// PublishEvent publishes a message with QoS 1 to a topic of the bridge (see
// [BridgeHost.Topic]). It returns at once, so that hooks may call it. If the message cannot be
// stored, it is dropped and counted.
func (h *BridgeHost) PublishEvent(m Message) {
	m.QoS = 1
	partsOf(h.b).engine.PublishOrDrop(h.ClientID(), m.toEngine())
}

// KeepEvent is PublishEvent, but waits until the message is stored, as [Broker.Publish] does.
//
//go:noinline
func (h *BridgeHost) KeepEvent(ctx context.Context, m Message) error {
	m.QoS = 1
	return h.b.Publish(ctx, m)
}

// Drop counts a message from the other system as dropped, because it cannot be published.
//
//go:noinline
func (h *BridgeHost) Drop(topicName string, qos packets.QoS, reason DropReason) {
	partsOf(h.b).engine.Drops().Drop(metrics.DroppedEvent{
		ClientID: h.ClientID(), TopicName: topicName, QoS: qos, Reason: metrics.DropReason(reason),
	})
}

// SetProblem reports why the bridge cannot deliver at present, for [BridgeStatus]. nil says that it
// can again. A problem ends with the bridge's subscription. err must contain no secrets.
//
//go:noinline
func (h *BridgeHost) SetProblem(err error) { hostOf(h).SetProblem(err) }

// BridgeSubscription has the options of [BridgeHost.Subscribe].
type BridgeSubscription struct {
	// Filters may be empty. The session is then only used to choose the node on which the
	// bridge is active.
	Filters []string
	// QoS is the maximum QoS of the messages. It is at least 1, so that the session keeps them.
	QoS packets.QoS
	// Buffer and BufferBytes limit the messages that the bridge has received and not
	// acknowledged; see SubscribeOptions.
	Buffer, BufferBytes int
	RetainAsPublished   bool
	// Spread makes the bridge active on all nodes at the same time, as members of one shared
	// group, so that each message still crosses once. The order of messages is then kept only
	// per node. Without Spread, the bridge is active on one node, and the others stand by.
	//
	// With Spread, each node has its own session. If a session is unused for two seconds, an active
	// node delivers its messages and deletes it. While some nodes have Spread and others do not,
	// and for two seconds more, messages cross twice.
	Spread bool
	// Inbox lets other bridges send messages to this one with [BridgeHost.Forward].
	Inbox bool
	// SkipRetained leaves out the retained messages that a new filter would get.
	SkipRetained bool
	// QueuedBytes lets the queue of the session grow to this size, or to Limits.QueuedBytes if that
	// is larger, with no limit on the number of messages. Default: the limits of a client. A full
	// queue applies backpressure to publishers, unless WithDropWhenFull names the bridge.
	QueuedBytes int

	// Queue names a further queue of the bridge; see [BridgeHost.SubscribeQueues]. It is "" for the
	// main queue, and may contain letters, digits and the characters - _ .
	//
	// Spread can be combined neither with further queues nor with the following fields.
	Queue string
	// Except has, for some of the Filters, the filters of the topics that they leave out. For
	// example, {"#": {"alarms/#"}} leaves the alarms to another queue. Such messages are not stored
	// in this queue, and their publishers do not wait for it.
	Except map[string][]string
	// RingBytes and RingAge make the queue a ring buffer, which drops its oldest messages instead
	// of applying backpressure. It drops them when the queue exceeds RingBytes, which is measured
	// like Limits.QueuedBytes, and when they are older than RingAge. Without RingBytes, its size is
	// that of an ordinary queue. It takes at most four fifths of the disk, and does not count for
	// the limits of tenants.
	RingBytes int
	RingAge   time.Duration
	// LatestOnly makes a message replace the one of the same topic that is still waiting. With
	// RetainAsPublished, retained and other messages do not replace each other. The broker keeps
	// the names of the waiting topics in memory.
	//
	// Such a queue, like a ring buffer, also keeps QoS 0 messages (see [Message.Queued]). Both hand
	// over a message only when [Subscription.Next] asks for one, because they cannot discard it
	// after that. So the bridge should not call Next while it cannot deliver.
	LatestOnly bool
}

// Subscribe waits until the session of the bridge is free and moves it to this node. The bridge
// must acknowledge each message with Message.Acknowledge. It does not receive messages that it
// has published itself. The subscription should be closed before Run returns; otherwise the
// broker closes it.
func (h *BridgeHost) Subscribe(ctx context.Context, s BridgeSubscription) (*Subscription, error) {
	subs, err := h.SubscribeQueues(ctx, s)
	if err != nil {
		return nil, err
	}
	return subs[0], nil
}

// SubscribeQueues is Subscribe for a bridge with several queues, for example so that urgent
// messages can pass a backlog. It returns a subscription for each, in the same order. One of the
// queues must be the main one. All of them are on the same node and share the bridge's dead
// letters, and their subscriptions end together.
//
// The main subscription also delivers the dead letters that are resent. If the bridge had a queue
// that it does not name any more, the main subscription delivers the messages of that queue before
// its own, and the queue is deleted. If a topic moves to any other queue, its new messages may pass
// those that still wait in the old one.
func (h *BridgeHost) SubscribeQueues(ctx context.Context, queues ...BridgeSubscription,
) ([]*Subscription, error) {
	var asked []wiring.BridgeSubscription
	for _, q := range queues {
		asked = append(asked, wiring.BridgeSubscription(q))
	}
	inner, err := hostOf(h).Subscribe(ctx, asked)
	var subs []*Subscription
	for _, sub := range inner {
		subs = append(subs, &Subscription{b: h.b, inner: sub})
	}
	return subs, publicError(err)
}

// Queues describes the queues of the bridge that are on this node, as [BridgeStatus] does.
func (h *BridgeHost) Queues() []BridgeQueue { return reshape.To[[]BridgeQueue](hostOf(h).Queues()) }

// SetFilters replaces the Filters of the bridge's main queue, without interrupting it. When
// it returns, the new ones are active on all nodes. Only one goroutine at a time may call it. An
// error closes the subscription.
func (h *BridgeHost) SetFilters(ctx context.Context, filters []string) error {
	return publicError(hostOf(h).SetFilters(ctx, filters))
}

// A dead letter is a message that a bridge has dead-lettered, because it cannot deliver it. The
// broker keeps the dead letters of each bridge as it keeps a queue. The rules of package
// bridge/rules are the bridge "shoal.rules", and a WithSubscription is "subscription/NAME".

// WithDeadLetterLimits limits the total size and the age of each bridge's dead letters. The age
// counts from when a message was dead-lettered. Beyond the size, the oldest are dropped. The size
// of a dead letter is that of its message and its reason, plus about 200 bytes. Zero gives the
// defaults, 1 GiB and seven days.
//
// A dead letter with [RetryAlways] is only waiting for the other system, so it is never dropped.
// When such dead letters reach the size limit, the next message waits in the bridge's queue.
func WithDeadLetterLimits(bytes int64, age time.Duration) Option {
	return func(c *config) { c.deadLetters = deadletters.Limits{Bytes: bytes, Age: age} }
}

// Refusal says why a bridge dead-letters a message; see [BridgeHost.SetAside].
type Refusal struct {
	// Reason is shown to the operator. Dead letters are grouped by the text before the first colon
	// that is followed by a space and a quotation mark, so put details that differ between messages
	// after that colon.
	Reason string
	// Rule names the part of the bridge that has failed, if there are several, for the operator.
	// Key is for the bridge itself, which can thus repeat only that part.
	Rule, Key string
	Retry     Retry
}

// Retry says whether a dead letter is resent automatically. No dead letter is resent after the
// Message Expiry Interval of its message has passed.
//
// While the other system accepts nothing, up to three letters are sent at a time, at intervals that
// grow from a second to a minute. When it accepts one, the others follow. A letter that is no
// longer sent counts as dropped with the reason refused, but is kept, and is tried once more after
// a restart or a failover.
type Retry uint8

// The values of Retry.
const (
	// RetryNever is for a message that the bridge itself cannot read or convert.
	RetryNever Retry = iota
	// RetryInDoubt is for a message that the other system has refused. That system may be refusing
	// everything at the moment, so the dead letter is retried. The retries stop when it is refused
	// even though the bridge has delivered a later message.
	RetryInDoubt
	// RetryAlways is for a message that has been refused because the other system lacks something
	// for it, such as a partition or a topic. Such letters are sent again for as long as they are
	// kept, a few at a time, and all of them when one is accepted.
	RetryAlways
)

// SetAside dead-letters a message from the bridge's subscription. It returns at once. The bridge
// must then call [Message.Acknowledge], which takes effect when the letter is stored.
//
// A letter that is sent again comes from the subscription like a new message, with its ID and its
// Time, and is removed when the bridge acknowledges it. If the bridge dead-letters it again, it
// stays.
func (h *BridgeHost) SetAside(m *Message, why Refusal) {
	if deliveryOf(m) != nil {
		hostOf(h).SetAside(m.receivedToEngine(), deliveryOf(m), why.toEngine())
	}
}

// Refusal returns why the message was dead-lettered, if it is a dead letter that is sent again. It
// is for bridges; the function of [WithSubscription] cannot rely on it in a cluster.
//
//go:noinline
func (m *Message) Refusal() (why Refusal, ok bool) {
	if deliveryOf(m) == nil {
		return why, false
	}
	r, ok := deadletters.RefusalOf(deliveryOf(m))
	return Refusal{Reason: r.Reason, Rule: r.Rule, Key: r.Key, Retry: Retry(r.Retry)}, ok
}

// DeadLetterQuery selects the dead letters of a bridge that match all of its fields that are set.
// The bridge need not exist any more, so a mistyped name selects no letter and is no error.
type DeadLetterQuery struct {
	Bridge string   // required; "subscription/NAME" for the dead letters of [SetAside]
	IDs    []uint64 // up to 1,000; nil is not set, but an empty list selects no letter
	Reason string   // that of a DeadLetter, or of a DeadLetterReason
	Rule   string
	// Payloads asks DeadLettersPage for the payloads and the properties.
	Payloads bool
}

// DeadLetter is a message that a bridge, or the function of [WithSubscription], could not handle
// and has passed to SetAside.
type DeadLetter struct {
	// ID identifies the letter among those of its bridge. A letter gets a new one if an operator
	// sends it again and it is refused for another reason.
	ID         uint64
	Reason     string
	Rule       string
	SetAsideAt time.Time
	ArrivedAt  time.Time // see Message.Time
	MessageID  string    // Message.ID, in hexadecimal
	Message    MessageInfo
}

// DeadLetterCounts is the result of [Broker.CountDeadLetters].
type DeadLetterCounts struct {
	Count int
	Bytes int // of the payloads
	// Reasons has the most frequent first. After 100 different ones, all further letters are
	// counted in one item without a Reason.
	Reasons []DeadLetterReason
	// Dropped counts all letters of the bridge that were dropped at a limit, as far as the running
	// nodes remember.
	Dropped uint64
}

// DeadLetterReason counts the dead letters with the same reason and rule.
type DeadLetterReason struct {
	Reason      string // without the value that it quotes; see Refusal.Reason
	Rule        string
	Count       int
	First, Last time.Time // when they were set aside
}

// DeadLettersPage returns a page of dead letters, the oldest first. Like the following methods, it
// works on any node.
func (b *Broker) DeadLettersPage(ctx context.Context, q DeadLetterQuery, p Paging,
) (Page[DeadLetter], error) {
	return onePage(ctx, partsOf(b).inspector.DeadLetters, q, p, publicDeadLetter)
}

// CountDeadLetters counts dead letters by their reasons. It reads all of them from the disk;
// [BridgeStatus] has their number without that. It counts those of the whole cluster.
func (b *Broker) CountDeadLetters(ctx context.Context, q DeadLetterQuery,
) (DeadLetterCounts, error) {
	counts, err := partsOf(b).inspector.CountDeadLetters(ctx, inspect.DeadLetterQuery(q))
	return publicResult[DeadLetterCounts](counts, err)
}

// ResendDeadLetters asks the bridge to resend dead letters, and returns their number without
// waiting for delivery. Each is kept until it has been delivered. If the bridge is restarted or
// moves to another node before that, the call must be repeated for the rest.
func (b *Broker) ResendDeadLetters(ctx context.Context, q DeadLetterQuery) (int, error) {
	if !partsOf(b).program.KeepsDeadLetters(q.Bridge) && !b.IsWitness() {
		return 0, b.noBridgeToResend(ctx, q.Bridge)
	}
	inspector := partsOf(b).inspector
	return publicResult[int](inspector.ResendDeadLetters(ctx, inspect.DeadLetterQuery(q)))
}

// noBridgeToResend returns the error of ResendDeadLetters for a bridge that this node lacks.
func (b *Broker) noBridgeToResend(ctx context.Context, name string) error {
	// If the lookup fails, the general text below is still true.
	kept, _ := b.DeadLettersPage(ctx, DeadLetterQuery{Bridge: name}, Paging{Limit: 1})
	if len(kept.Items) > 0 {
		return fmt.Errorf("%w: %q does not run, and its dead letters are kept; add or enable it, and "+
			"then send them again", ErrInvalidArgument, name)
	}
	return fmt.Errorf("%w: there is no bridge %q that could send dead letters again; for a "+
		"subscription, write %sNAME", ErrInvalidArgument, name, naming.SubscriptionLetters)
}

// DiscardDeadLetters drops dead letters with the reason [DropCleared], and returns their number
// when that is stored. A letter that is being sent again may still arrive. It acts on the whole
// cluster.
func (b *Broker) DiscardDeadLetters(ctx context.Context, q DeadLetterQuery) (int, error) {
	inspector := partsOf(b).inspector
	return publicResult[int](inspector.DiscardDeadLetters(ctx, inspect.DeadLetterQuery(q)))
}

// SetAsideIncoming keeps a message from the other system as a dead letter, because the broker does
// not accept it. It calls then when the letter is stored, or with an error if it is not. then is
// called on any goroutine and must not block. The caller must limit how many are outstanding.
//
// It works on all nodes, but the bridge must have a subscription on one of them, which needs no
// filters. A letter that is sent again comes from that subscription. The bridge recognises it by
// the Key in [Message.Refusal], and publishes it.
func (h *BridgeHost) SetAsideIncoming(ctx context.Context, m Message, why Refusal,
	then func(error),
) {
	hostOf(h).SetAsideIncoming(ctx, m.toEngine(), why.toEngine(), then)
}

// SetLag reports how many messages wait for the bridge in the other system, for [BridgeStatus].
//
//go:noinline
func (h *BridgeHost) SetLag(messages int64) { hostOf(h).SetLag(messages) }

// CountDuplicates counts messages that the bridge acknowledges without delivering them, because the
// other system has them already, for [BridgeStatus].
//
//go:noinline
func (h *BridgeHost) CountDuplicates(messages uint64) { hostOf(h).CountDuplicates(messages) }
