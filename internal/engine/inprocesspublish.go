package engine

import (
	"context"
	"fmt"

	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Publish publishes a message of the program, and waits as long as a client would for its
// acknowledgement.
func (b *Broker) Publish(ctx context.Context, m Message) error {
	wait, err := b.publishAs(ctx, "", &m)
	if err != nil {
		return err
	}
	b.published(ClientInfo{}, &m, false)
	if wait == nil {
		return nil
	}
	done := make(chan packets.ReasonCode, 1)
	wait.begin(func(code packets.ReasonCode) { done <- code })
	select {
	case code := <-done:
		return PublishResult(code)
	case <-ctx.Done():
		return ctx.Err()
	case <-b.life.Done():
		return ErrClosed
	}
}

// checkPublishable waits until the node may publish. It returns an error if the message is
// invalid.
func (b *Broker) checkPublishable(ctx context.Context, m *Message) error {
	if err := b.Running(); err != nil {
		return err
	}
	if err := topics.ValidateName(m.TopicName); err != nil {
		return &Error{
			ReasonCode: packets.TopicNameInvalid,
			Reason:     fmt.Sprintf("Message.TopicName is %q", m.TopicName), Err: err,
		}
	}
	if m.QoS > 2 {
		return &Error{
			ReasonCode: packets.QoSNotSupported,
			Reason:     fmt.Sprintf("QoS is %d; it must be 0, 1 or 2", m.QoS),
		}
	}
	most := b.limits.Load().MaximumPacketSize
	if size := len(m.TopicName) + len(m.Payload); size > int(most) {
		return &Error{
			ReasonCode: packets.PacketTooLarge,
			Reason:     fmt.Sprintf("topic and payload have %d bytes; Limits.MaximumPacketSize allows %d", size, most),
		}
	}
	if b.cluster != nil {
		if err := b.cluster.awaitServingToPublish(ctx); err != nil {
			return err
		}
		return b.cluster.node.awaitPeers(ctx)
	}
	return nil
}

// enterJournal waits until the journal has room for a message that may have to be stored. The
// caller releases the room by calling leave.
func (b *Broker) enterJournal(ctx context.Context, m *Message) (leave func(), err error) {
	if b.journal == nil || (m.QoS == 0 && !m.Retain) {
		return func() {}, nil
	}
	size := len(m.TopicName) + len(m.Payload)
	if err := b.journal.enter(ctx, size); err != nil {
		return nil, fmt.Errorf("shoal: there is no room for the message while those before it are being stored: %w", err)
	}
	return func() { b.journal.giveBack(size) }, nil
}

// publish submits a message and calls then once the message has been accepted.
func (b *Broker) publish(m *Message, publisher string, origin *core.Origin,
	then func(packets.ReasonCode),
) error {
	return b.publishWith(b.scratchFor(m, publisher), m, publisher, origin, then)
}

func (b *Broker) publishWith(sc *scratch, m *Message, publisher string, origin *core.Origin,
	then func(packets.ReasonCode),
) error {
	wait, err := b.submitWith(sc, m, publisher, origin)
	switch {
	case err != nil:
		return err
	case wait == nil:
		then(packets.Success)
	default:
		wait.begin(then)
	}
	return nil
}

// cannotPublish reports whether submit would refuse a message because the store fails.
func (b *Broker) cannotPublish(m *Message, publisher string) bool {
	sc := b.scratchFor(m, publisher)
	defer sc.releaseMessage()
	return b.cannotKeep(sc)
}

// scratchFor returns a scratch with which m is routed. Its owner calls releaseMessage.
func (b *Broker) scratchFor(m *Message, publisher string) *scratch {
	sc := b.scratch()
	sc.pub = publishOf(m)
	sc.r.deliveryQoS = packets.Optional[packets.QoS]{}
	sc.r.begin(&sc.pub, publisher, b.sessions.get(publisher), sc)
	return sc
}

func (sc *scratch) releaseMessage() {
	sc.pub = packets.Publish{} // its slices belong to the caller
	sc.release()
}

// submit routes a message that does not come from a connection. The caller begins to wait for
// the returned acceptance, which is nil if the message is accepted already. If submit returns
// an error, no session has the message.
func (b *Broker) submit(m *Message, publisher string, origin *core.Origin) (*acceptance, error) {
	return b.submitWith(b.scratchFor(m, publisher), m, publisher, origin)
}

// submitWith is submit with the result of scratchFor, which it releases.
func (b *Broker) submitWith(sc *scratch, m *Message, publisher string, origin *core.Origin) (
	*acceptance, error,
) {
	if b.cannotKeep(sc) {
		sc.releaseMessage()
		b.dropUnkept(m, publisher)
		return nil, errCannotKeep
	}
	sc.r.durability = firstOf(m.Durability, sc.r.durability)
	if sc.r.durability != DurabilityMemory {
		sc.r.origin = origin
	}
	if o := sc.r.origin; o != nil && o.Again != 0 {
		ctx, cancel := context.WithTimeout(b.life, servingPatience)
		if err := b.cluster.node.askGroups(ctx, sc); err != nil { // better twice than not at all
			b.log.Debug("it is not known whether a shared group has had a will",
				"client_id", publisher, "error", err)
		}
		cancel()
	}
	b.route(sc)
	wait := sc.r.wait
	sc.releaseMessage()
	return wait, nil
}
