package engine

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// Handler takes a message in place of its subscribers; see shoal.WithPublishHandler. The
// HandlerAnswer is nil for a message of Publish.
type Handler func(_ context.Context, argument string, _ ClientInfo, _ Message, id uint16,
	_ *HandlerAnswer) error

// HandlerAnswer lets a Handler give its result after it has returned.
type HandlerAnswer struct {
	b       *Broker
	dropped metrics.DroppedEvent // for a refusal
	pending *ack.Pending         // nil until Later is called
	// With isForProgram, the result is no reason code, but the first error, which failure has.
	isForProgram bool
	failure      atomic.Pointer[error]
}

// result returns the result for the application, when pending is complete.
func (a *HandlerAnswer) result() error {
	if err := a.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// codeTryAgain is the result of a message that a Handler cannot take now. It is no reason code of
// MQTT: recordResult turns it into the end of the connection, without an answer.
const codeTryAgain packets.ReasonCode = 0xFF

// Later returns the function that takes the result.
func (a *HandlerAnswer) Later() func(error) {
	if a.pending == nil {
		a.pending = ack.NewPending(nil)
	}
	a.pending.Add()
	var called atomic.Bool
	return func(err error) {
		if called.Swap(true) {
			return
		}
		code := packets.Success
		if err != nil && a.isForProgram {
			a.failure.CompareAndSwap(nil, &err)
		} else if err != nil {
			a.b.drops.Drop(a.dropped)
			if a.dropped.QoS > 0 {
				a.b.counters.CountRefusal(a.dropped.Reason)
			}
			code = errs.ReasonCodeOf(err, packets.UnspecifiedError)
		}
		// The code of a failing store would say that the store has the message when it works again.
		if code == errCannotStore.ReasonCode || err != nil && !code.IsError() {
			code = packets.UnspecifiedError
		}
		if errs.IsTemporary(err) {
			code = codeTryAgain
		}
		a.pending.Finish(code)
	}
}

// handlerCall is the meaning of a TopicName "$name/argument/topic" for which there is a Handler.
type handlerCall struct {
	handle   Handler // nil for any other TopicName
	argument string
	err      error // why the TopicName is wrong
}

// findHandler returns the call for a TopicName, and the topic of its message.
func (b *Broker) findHandler(name string) (call handlerCall, topic string) {
	first, rest, _ := strings.Cut(name, "/")
	call.handle = b.hooks.Handlers[first]
	if call.handle == nil {
		return call, name
	}
	call.argument, topic, _ = strings.Cut(rest, "/")
	// If calls could be nested, the permissions would not be checked on the topic that is meant.
	if inner, _, _ := strings.Cut(topic, "/"); topic == "" || b.hooks.Handlers[inner] != nil {
		call.err = &errs.Error{
			ReasonCode: packets.TopicNameInvalid,
			Reason:     fmt.Sprintf("%s must be followed by one level and an ordinary topic", first),
		}
		return call, name
	}
	return call, topic
}

// handledTopic replaces the topic of a message that a Handler has taken. Nobody can subscribe to
// it, so the exchange with the publisher goes on as for a message without subscribers.
const handledTopic = ReservedPrefix + "handled"

// callHandler gives a client's message to its Handler, with the QoS that it has for subscribers. It
// returns what the acknowledgement must wait for, or nil if the Handler has finished.
func (c *Conn) callHandler(batch *Batch, call handlerCall, p *packets.Publish, qos packets.QoS,
) (*ack.Pending, error) {
	batch.Flush() // the handler may block
	answer := &HandlerAnswer{b: c.b, dropped: metrics.DroppedEvent{
		ClientID: c.clientID, TopicName: p.TopicName, QoS: p.QoS,
		Reason: metrics.DropIntercepted,
	}}
	err := call.handle(c.context(), strings.Clone(call.argument), c.info(), Message{
		TopicName: p.TopicName, Payload: p.Payload, Properties: p.Properties,
		QoS: qos, Retain: p.Retain, Publisher: c.clientID, User: c.principal.User(),
	}, p.PacketID, answer)
	if err != nil {
		return nil, err
	}
	markHandled(p)
	return answer.pending, nil
}

// refusalOfHandler returns the refusal for the error of a Handler, or of its TopicName.
func (c *Conn) refusalOfHandler(err error) *refusal {
	code := errs.ReasonCodeOf(errs.FromHook(err), packets.ImplementationSpecificError)
	final := code == packets.TopicNameInvalid || code == packets.NotAuthorized
	if c.version < packets.V5 && !final {
		code = packets.ServerUnavailable // no acknowledgement, since it may succeed later
	}
	return &refusal{
		code: code, reason: errs.ReasonStringOf(err), cause: err, drop: metrics.DropIntercepted,
	}
}

// markHandled replaces a message that the application has taken by one that nobody gets.
func markHandled(p *packets.Publish) {
	*p = packets.Publish{TopicName: handledTopic, QoS: p.QoS, PacketID: p.PacketID, Dup: p.Dup}
}

// handleLocal gives a message of the application to its Handler, if it has one. answer may be nil.
func (b *Broker) handleLocal(ctx context.Context, m Message, answer *HandlerAnswer,
) (handled bool, err error) {
	call, topic := b.findHandler(m.TopicName)
	if call.handle == nil || call.err != nil {
		return call.handle != nil, call.err
	}
	m.TopicName = topic
	m.Publisher = ""
	if err := b.checkPublishable(ctx, "", &m); err != nil {
		return true, err
	}
	if naming.IsServerTopic(topic) {
		return true, access.ErrTopicOfServer
	}
	m.own()
	return true, call.handle(ctx, call.argument, ClientInfo{}, m, 0, answer)
}
