package engine

import (
	"context"

	"github.com/shoalmq/shoal/packets"
)

// publishAs submits a message of the program or of a bridge, after it has waited until the node
// may publish.
func (b *Broker) publishAs(ctx context.Context, publisher string, m *Message) (*acceptance, error) {
	if err := b.checkPublishable(ctx, m); err != nil {
		return nil, err
	}
	if err := b.mayPublish(ctx, m, publisher); err != nil {
		return nil, err
	}
	leave, err := b.enterJournal(ctx, m)
	if err != nil {
		return nil, err
	}
	defer leave()
	return b.submit(m, publisher, nil)
}

// PublishResult returns the error for the reason code with which a message was acknowledged.
func PublishResult(code packets.ReasonCode) error {
	switch {
	case code == errCannotKeep.ReasonCode:
		return errCannotKeep
	case code.IsError():
		return &Error{ReasonCode: code, Reason: "the message was not accepted everywhere"}
	}
	return nil
}

// PublishAsync publishes a message of a bridge. Unless it returns an error, it calls then, on any
// goroutine, with the code that a client would get in its acknowledgement.
func (b *Broker) PublishAsync(ctx context.Context, publisher string, m Message,
	then func(packets.ReasonCode),
) error {
	wait, err := b.publishAs(ctx, publisher, &m)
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

// PublishOrDrop publishes a message without waiting, so that hooks may call it. If that is not
// possible, it reports the message as dropped for clientID.
func (b *Broker) PublishOrDrop(clientID string, m Message) {
	if b.Running() != nil || !b.serving() {
		b.Drop(DroppedEvent{
			ClientID: clientID, TopicName: m.TopicName, QoS: m.QoS, Reason: DropNotServing,
		})
		return
	}
	_ = b.publish(&m, "", nil, func(packets.ReasonCode) {}) // it counts what it cannot store
}
