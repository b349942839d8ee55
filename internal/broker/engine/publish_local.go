package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// ErrNoSubscribers is the result of a request that was routed to nobody.
var ErrNoSubscribers = &errs.Error{
	ReasonCode: packets.NoMatchingSubscribers, Reason: "nobody has subscribed to the topic",
}

// Publish publishes a message of the application, and waits as long as a client would for
// its acknowledgement.
func (b *Broker) Publish(ctx context.Context, m Message) error {
	if handled, err := b.handleLocal(ctx, m, nil); handled {
		return err
	}
	if limits.IsForClient(ctx) {
		b.dropRetainWithoutRoom(&m)
	}
	wait, err := b.publishAs(ctx, "", &m)
	if err == nil || errors.Is(err, ErrNoSubscribers) {
		b.published(ClientInfo{}, &m, false)
	}
	if wait == nil {
		return err
	}
	done := make(chan packets.ReasonCode, 1)
	wait.Then(func(code packets.ReasonCode) { done <- code })
	select {
	case code := <-done:
		return PublishResult(code)
	case <-ctx.Done():
		return ctx.Err()
	case <-b.life.Done():
		return errs.ErrClosed
	}
}

// PublishRequest is Publish, but returns ErrNoSubscribers if nobody gets the message, now or as a
// retained one.
func (b *Broker) PublishRequest(ctx context.Context, m Message) error {
	m.needsSubscriber = !m.Retain
	return b.Publish(ctx, m)
}

// dropRetainWithoutRoom is for a message that the application publishes for a client. Without space
// the message loses RETAIN, as a will does.
func (b *Broker) dropRetainWithoutRoom(m *Message) {
	m.Retain = m.Retain && b.limits.MayRetain(new(publishOf(m)), "")
}

// checkPublishable waits until the node may publish. It returns an error if the message is
// invalid.
func (b *Broker) checkPublishable(ctx context.Context, publisher string, m *Message) error {
	if err := b.awaitPublishing(ctx); err != nil {
		return err
	}
	if err := b.checkMessage(m); err != nil {
		return err
	}
	if err := b.awaitCluster(ctx); err != nil {
		return err
	}
	return b.awaitSubscriptions(ctx, publisher, m)
}

// awaitPublishing is AwaitRunning, but succeeds during Shutdown as long as hooks may publish.
func (b *Broker) awaitPublishing(ctx context.Context) error {
	if err := b.AwaitRunning(ctx); err != nil && !b.stillPublishes() {
		return err
	}
	return nil
}

// checkMessage returns an error if a message of the application is invalid.
func (b *Broker) checkMessage(m *Message) error {
	if err := topics.ValidateName(m.TopicName); err != nil {
		return &errs.Error{
			ReasonCode: packets.TopicNameInvalid,
			Reason:     fmt.Sprintf("Message.TopicName is %q", m.TopicName), Err: err,
		}
	}
	if topic, ok := m.Properties.ResponseTopic.Get(); ok {
		// Subscribers would have to close their connections [MQTT-3.3.2-14].
		if err := topics.ValidateName(topic); err != nil {
			return &errs.Error{
				ReasonCode: packets.TopicNameInvalid,
				Reason:     fmt.Sprintf("the Response Topic is %.200q", topic), Err: err,
			}
		}
	}
	if m.QoS > 2 {
		return &errs.Error{
			ReasonCode: packets.QoSNotSupported,
			Reason:     fmt.Sprintf("QoS is %d; it must be 0, 1 or 2", m.QoS),
		}
	}
	most := b.limits.Load().MaximumPacketSize
	if size := m.size(); size > int(most) {
		return &errs.Error{
			ReasonCode: packets.PacketTooLarge,
			Reason: fmt.Sprintf("topic, payload and properties have %d bytes; Limits.MaximumPacketSize "+
				"(mqtt.options.capabilities.maximum-packet-size) allows %d", size, most),
		}
	}
	return nil
}

// awaitSubscriptions calls Config.AwaitSubscriptions, if there is one.
func (b *Broker) awaitSubscriptions(ctx context.Context, publisher string, m *Message) error {
	if b.cfg.AwaitSubscriptions == nil {
		return nil
	}
	return b.cfg.AwaitSubscriptions(ctx, publisher, m.TopicName)
}

// stillPublishes reports whether the node serves, and Shutdown has not closed all connections yet.
// Until then hooks are called, and may publish.
func (b *Broker) stillPublishes() bool {
	return b.HasRun() && !b.clientsLeft.Load() && !b.guard.IsKilled() && b.Serving()
}

// awaitCluster waits until the node serves, and the other nodes can take a message.
func (b *Broker) awaitCluster(ctx context.Context) error {
	if b.cluster != nil {
		if err := b.cluster.AwaitServingToPublish(ctx); err != nil {
			return err
		}
		return b.cluster.node.AwaitPeers(ctx)
	}
	return nil
}

// enterJournal waits until the journal has space for messages with a storedSize. The caller
// releases the space by calling leave.
func (b *Broker) enterJournal(ctx context.Context, size int) (leave func(), err error) {
	if b.journal == nil || size == 0 {
		return func() {}, nil
	}
	if err := b.journal.Reserve(ctx, size); err != nil {
		return nil, fmt.Errorf("shoal: there is no space for the message while those before it are being stored: %w", err)
	}
	return func() { b.journal.Unreserve(size) }, nil
}

// publish submits a message and calls then once the message has been accepted.
func (b *Broker) publish(m *Message, publisher string, origin *core.Origin,
	then func(packets.ReasonCode),
) error {
	return b.publishWith(b.batchFor(m, publisher), m, publisher, origin, then)
}

func (b *Broker) publishWith(batch *Batch, m *Message, publisher string, origin *core.Origin,
	then func(packets.ReasonCode),
) error {
	wait, err := b.routeSubmitted(batch, m, publisher, origin)
	batch.releaseMessage()
	return whenAccepted(wait, err, then)
}

// whenAccepted calls then with the result of a message that was submitted without an error.
func whenAccepted(wait *ack.Pending, err error, then func(packets.ReasonCode)) error {
	switch {
	case err != nil:
		return err
	case wait == nil:
		then(packets.Success)
	default:
		wait.Then(then)
	}
	return nil
}

// CannotPublish reports whether checkSpace would refuse a message because the store fails.
func (b *Broker) CannotPublish(m *Message, publisher string) bool {
	batch := b.batchFor(m, publisher)
	defer batch.releaseMessage()
	return b.needsFailingStore(batch)
}

// batchFor returns a Batch with which m is routed. Its owner calls releaseMessage.
func (b *Broker) batchFor(m *Message, publisher string) *Batch {
	batch := b.NewBatch()
	batch.begin(m, publisher)
	return batch
}

// begin makes m the routed message.
func (batch *Batch) begin(m *Message, publisher string) {
	b := batch.b
	addsProperties := b.addsPropertiesTo(m.TopicName)
	if addsProperties {
		m.own()
	}
	batch.pub = publishOf(m)
	if addsProperties {
		b.addProperties(batch, &batch.pub, cmp.Or(publisher, m.OnBehalfOf), m.User)
	}
	batch.routed.begin(&batch.pub, publisher, b.sessions.Peek(publisher), batch)
	batch.routed.user = m.User
}

func (batch *Batch) releaseMessage() {
	batch.pub = packets.Publish{} // its slices belong to the caller
	batch.Release()
}

// checkSpace refuses m, which does not come from a connection and with which batch has started, if
// the store or a queue cannot take it.
func (b *Broker) checkSpace(batch *Batch, m *Message, byHandler bool) *localRefusal {
	if err := b.checkLogLimit(&batch.routed, m.size()); err != nil {
		return &localRefusal{err: err, drop: metrics.DropOverLimit}
	}
	inReserve := byHandler && b.backlog.HasReserve(m.size())
	if !inReserve && b.exceedsBacklog(batch) || b.needsFailingStore(batch) {
		err, why := b.storeRefusal()
		r := &localRefusal{err: err, drop: why}
		if why == metrics.DropBacklogFull { // a store that fails gives no client a turn either
			r.waitsFor.Limit = limits.CauseStore
		}
		return r
	}
	return b.checkSystemQueues(batch, byHandler)
}

// routeSubmitted routes m, with which batch has started. The caller starts to wait for the returned
// ack.Pending, which is nil if the message is accepted already. After an error, no session has the
// message.
func (b *Broker) routeSubmitted(batch *Batch, m *Message, publisher string, origin *core.Origin) (
	*ack.Pending, error,
) {
	// A will with an origin was checked before the cluster learnt that it has started. If it were
	// refused now, subscribers with QoS 0 would never get it; see Node.BeginWill.
	if origin == nil && !batch.routed.waitsForStore && b.needsFailingStore(batch) {
		return nil, b.dropUnstored(m, publisher)
	}
	batch.routed.durability = ack.FirstSet(m.Durability, batch.routed.durability)
	if batch.routed.durability != ack.DurabilityMemory {
		batch.routed.origin = origin
	}
	if o := batch.routed.origin; o != nil && o.Again != 0 {
		ctx, cancel := context.WithTimeout(b.life, membership.LeaseWait)
		if err := b.cluster.node.QueryGroups(ctx, batch); err != nil {
			// better twice than not at all
			b.log.Debug("it is not known whether a shared group has had a will",
				"client_id", publisher, "error", err)
		}
		cancel()
	}
	matched, _ := b.route(batch)
	wait := batch.routed.wait
	if m.needsSubscriber && !matched && wait == nil {
		return nil, ErrNoSubscribers
	}
	return wait, nil
}

// publishAs submits a message of the application or of a bridge. If there is no space for the
// message, it waits in line.
func (b *Broker) publishAs(ctx context.Context, publisher string, m *Message,
) (*ack.Pending, error) {
	var w *localWait
	for {
		wait, r, err := b.tryToPublish(ctx, publisher, m)
		if r == nil {
			w.leave()
			return wait, err
		}
		if w == nil {
			w = b.newLocalWait(ctx, publisher)
		}
		if err := w.await(ctx, m, r); err != nil {
			return nil, err
		}
	}
}

// tryToPublish waits until the node may publish, and then routes a message or refuses it.
func (b *Broker) tryToPublish(ctx context.Context, publisher string, m *Message,
) (*ack.Pending, *localRefusal, error) {
	if err := b.checkPublishable(ctx, publisher, m); err != nil {
		return nil, nil, err
	}
	if r := b.mayPublish(m, publisher, func() context.Context { return ctx }); r != nil {
		return nil, r, nil
	}
	leave, err := b.enterJournal(ctx, m.storedSize())
	if err != nil {
		return nil, nil, err
	}
	defer leave()
	if m.Retain && publisher != "" {
		p := publishOf(m)
		b.compareRetained(&p, publisher)
		m.Retain, m.Properties.UserProperties = p.Retain, p.Properties.UserProperties
	}
	batch := b.batchFor(m, publisher)
	defer batch.releaseMessage()
	if r := b.checkSpace(batch, m, b.isByHandler(ctx, publisher)); r != nil {
		return nil, r, nil
	}
	wait, err := b.routeSubmitted(batch, m, publisher, nil)
	if publisher != "" && len(batch.dirty) > 0 {
		batch.leaveWritesTo(outbox.BurstOf(ctx))
	}
	return wait, nil, err
}

// leaveWritesTo lets a Burst flush the connections, unless it is nil. They stay marked as dirty, so
// the next messages only add to their outboxes.
func (batch *Batch) leaveWritesTo(to *outbox.Burst) {
	if to == nil {
		return
	}
	for _, c := range batch.dirty {
		c.b.wg.Add()
		to.Add(func() { (*laterFlush)(c).Ready() })
	}
	clear(batch.dirty)
	batch.dirty = batch.dirty[:0]
}

// PublishResult returns the error for the reason code with which a message was acknowledged.
func PublishResult(code packets.ReasonCode) error {
	switch {
	case code == errCannotStore.ReasonCode:
		return errCannotStore
	case code.IsError():
		return &errs.Error{ReasonCode: code, Reason: "the message was not accepted everywhere"}
	}
	return nil
}

// PublishAsync publishes a message of a bridge. Unless it returns an error, it calls then, on any
// goroutine, with the code that a client would get in its acknowledgement.
func (b *Broker) PublishAsync(ctx context.Context, publisher string, m Message,
	then func(packets.ReasonCode),
) error {
	wait, err := b.publishAs(ctx, publisher, &m)
	return whenAccepted(wait, err, then)
}

// Requeue publishes a message that replaces one in the queue of the publisher, and calls then with
// the result, on any goroutine. The limits of new messages and of the backlog do not apply, because
// they would keep that queue from being emptied.
func (b *Broker) Requeue(ctx context.Context, publisher string, m Message, then func(error)) {
	if err := b.awaitCluster(ctx); err != nil {
		then(err)
		return
	}
	leave, err := b.enterJournal(ctx, m.storedSize())
	if err != nil {
		then(err)
		return
	}
	defer leave()
	if b.CannotPublish(&m, publisher) { // the message stays where it is, so it is not dropped
		then(errCannotStore)
		return
	}
	err = b.publish(&m, publisher, nil, func(code packets.ReasonCode) { then(PublishResult(code)) })
	if err != nil {
		then(err)
	}
}

// PublishOrDrop publishes a message without waiting, so that hooks may call it. If that is not
// possible, it reports the message as dropped for clientID.
func (b *Broker) PublishOrDrop(clientID string, m Message) {
	if !b.stillPublishes() {
		b.drops.Drop(m.dropped(clientID, metrics.DropNotServing))
		return
	}
	_ = b.publish(&m, "", nil, func(packets.ReasonCode) {}) // it counts what it cannot store
}
