package delivery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// The keys of dead letters that have come from the other system.
const (
	keyRefused   = "in"
	keyForbidden = "in-topic" // it is never published
)

// Inbound publishes the messages that a bridge takes from another system, and decides what a
// refusal means:
//
//   - A message that the broker will never accept becomes a dead letter, so that those behind it
//     pass. Only an operator sends it again, because a late command may do harm.
//   - So does a message for a topic that the other system must not choose.
//   - After any other refusal the message stays in the other system, and the bridge tries again.
//
// All methods may be called concurrently.
type Inbound struct {
	Host    *shoal.BridgeHost
	warning syncx.Seldom
}

// AnyTenant is the Tenant of an Origin whose configuration names all tenants.
const AnyTenant = "+"

// Origin says where a message comes from.
type Origin struct {
	// Tenant is the tenant that the configuration names for the message, or "".
	Tenant string
	// Place describes the message in the other system, for its dead letter.
	Place func() string
}

// InboundError says that the broker does not accept a message at present.
type InboundError struct {
	Topic string
	Err   error
}

// Error implements error.
func (e *InboundError) Error() string {
	return fmt.Sprintf("this broker does not accept the message for %.200q at present: %v", e.Topic, e.Err)
}

// Unwrap returns Err.
func (e *InboundError) Unwrap() error { return e.Err }

// CheckInboundTopic returns an error unless another system may publish to a topic. That system is
// not subject to access rules, so it may reach only the tenant that the configuration names.
func CheckInboundTopic(topic, tenant string) error {
	if err := topics.ValidateName(topic); err != nil {
		return err
	}
	actual, own := shoal.SplitTenant(topic)
	switch {
	case tenant == AnyTenant:
		if err := shoal.CheckTenant(actual); err != nil {
			return err
		}
		return CheckInboundTopic(topic, actual)
	case actual != tenant:
		return errors.New("a message must not choose the tenant")
	case own == "":
		return errors.New("the topic in the tenant is empty")
	case own[0] == '$':
		return errors.New("topics that start with $ belong to the broker")
	}
	return nil
}

// Publish publishes a message, or keeps it as a dead letter. It calls then with nil when one of the
// two is done, and otherwise with an *InboundError. then is called on any goroutine and must not
// block.
func (p *Inbound) Publish(ctx context.Context, m shoal.Message, from Origin, then func(error)) {
	if err := p.TryPublish(ctx, m, from, then); err != nil {
		then(err)
	}
}

// TryPublish is Publish, except that it returns the error, and does not call then, if the broker
// refuses the message before any subscriber has it.
func (p *Inbound) TryPublish(ctx context.Context, m shoal.Message, from Origin, then func(error),
) error {
	topic := m.TopicName // so that finish does not move m to the heap
	finish := func(err error) {
		if err != nil {
			err = &InboundError{topic, err}
		}
		then(err)
	}
	if err := CheckInboundTopic(m.TopicName, from.Tenant); err != nil {
		p.setAside(ctx, m, refusal(keyForbidden, err, from), finish)
		return nil
	}
	err := p.Host.PublishAsync(ctx, m, finish)
	switch {
	case IsFinal(err):
		p.setAside(ctx, m, refusal(keyRefused, err, from), finish)
	case err != nil:
		return &InboundError{topic, err}
	}
	return nil
}

func refusal(key string, err error, from Origin) shoal.Refusal {
	reason := fmt.Sprintf("an incoming message cannot be published (%v): %q", err, from.Place())
	return shoal.Refusal{Key: key, Reason: reason}
}

func (p *Inbound) setAside(ctx context.Context, m shoal.Message, why shoal.Refusal,
	then func(error),
) {
	h := p.Host
	if topics.ValidateName(m.TopicName) != nil {
		m.TopicName = Shorten(m.TopicName) // it may be any bytes, and of any length
	}
	m.Publisher = h.ClientID()
	if p.warning.Due(time.Minute) {
		h.Logger().Warn("a message cannot be published, and is kept as a dead letter; this is logged once a minute at most",
			"topic", m.TopicName, "error", why.Reason)
	}
	reason := redact.For(h.Logger().Handler(), why.Reason)
	letter := Letter{Reason: reason, Bridge: h.Name()}
	h.SetAsideIncoming(ctx, m, why, then)
	// A letter that cannot be published is still kept.
	_ = SendLetter(LetterTopic(h.Name()), letter, &m, func(l shoal.Message) error {
		return h.PublishAsync(pace.WithoutWaiting(ctx), l, func(error) {})
	})
}

// Resend publishes a message from the bridge's subscription if it is a dead letter of Publish, and
// acknowledges it. It reports whether the message is such a letter.
func (p *Inbound) Resend(ctx context.Context, m *shoal.Message) bool {
	why, resent := m.Refusal()
	if !resent || why.Key != keyRefused && why.Key != keyForbidden {
		return false
	}
	finish := func(err error) {
		if err != nil {
			p.Host.SetAside(m, why)
		}
		m.Acknowledge()
	}
	// The key is the bridge's own, so it is set again, which keeps PublishAsync from replacing it.
	again, list := *m, m.Properties.UserProperties
	again.Properties.UserProperties = session.WithKey(list, session.Key(list))
	if why.Key == keyForbidden {
		p.Host.SetAside(m, why)
		m.Acknowledge()
		return true
	}
	// The outgoing messages behind it must not wait for a queue of this broker.
	if err := p.Host.PublishAsync(pace.WithoutWaiting(ctx), again, finish); err != nil {
		finish(err)
	}
	return true
}
