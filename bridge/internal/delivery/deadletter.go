package delivery

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// This file publishes the dead letters of a bridge or a rule, so that subscribers
// learn of them. The broker keeps them; see shoal.BridgeHost.SetAside.

// LetterPrefix starts the default topics. A client may read them only by a rule that names them.
const LetterPrefix = access.DeadLettersTopic

// mark is the User Property of a dead letter. Rules pass it on, like all properties.
const mark = "shoal-dead-letter"

// Letter is the payload of a dead letter.
type Letter struct {
	Reason string `json:"reason"`
	Bridge string `json:"bridge,omitempty"`
	Rule   string `json:"rule,omitempty"`
	// Text is the start of the payload, for people, if that is UTF-8.
	Text string `json:"text,omitempty"`
	// Truncated says that Message lacks its properties and a part of its payload.
	Truncated bool              `json:"truncated,omitempty"`
	Message   *document.Message `json:"message"`
}

// shown is how many bytes a Letter has of a reason, of a text, and of a payload that is truncated.
const shown = 1024

// Shorten returns the start of a text, as valid UTF-8.
func Shorten(text string) string {
	if len(text) > shown {
		text = text[:shown] + "…"
	}
	return strings.ToValidUTF8(text, "\uFFFD")
}

// CheckLetterTopic returns an error if dead letters cannot be published to a topic.
func CheckLetterTopic(topic string) error {
	if strings.HasPrefix(topic, "$shoal/") || strings.HasPrefix(topic, "$SYS/") {
		return errors.New("this topic belongs to the broker")
	}
	return topics.ValidateName(topic)
}

// LetterTopic returns the default topic for the dead letters of a bridge.
func LetterTopic(bridge string) string { return LetterPrefix + "bridge/" + bridge }

// DeadLetter keeps a message as a dead letter, publishes that to a topic, and acknowledges the
// message after both. A letter that cannot be published is still kept.
func DeadLetter(ctx context.Context, h *shoal.BridgeHost, topic string, m *shoal.Message,
	why shoal.Refusal,
) {
	why.Reason = redact.For(h.Logger().Handler(), why.Reason)
	h.SetAside(m, why)
	ctx = pace.WithoutWaiting(ctx)
	published := false
	_ = SendLetter(topic, Letter{Reason: why.Reason, Bridge: h.Name()}, m,
		func(l shoal.Message) error {
			err := h.PublishAsync(ctx, l, func(error) { m.Acknowledge() })
			published = err == nil
			return err
		})
	if !published {
		m.Acknowledge()
	}
}

// SendLetter passes the dead letter for m to publish, and again a shorter one if it is too large.
// It sends none for a message that is a dead letter, or was made from one, so that loops end, nor
// for one that is sent again. An error is temporary.
func SendLetter(topic string, l Letter, m *shoal.Message, publish func(shoal.Message) error) error {
	_, resent := m.Refusal()
	if resent || slices.ContainsFunc(m.Properties.UserProperties,
		func(u packets.UserProperty) bool { return u.Key == mark }) {
		return nil
	}
	l.Reason = Shorten(l.Reason)
	l.Message = document.OfMessage(m)
	if !m.Time().IsZero() { // a message from the other system has none, and arrives now
		l.Message.Time = m.Time().UTC().Format(time.RFC3339Nano)
	}
	if utf8.Valid(m.Payload) {
		l.Text = Shorten(string(m.Payload[:min(len(m.Payload), shown+1)]))
	}
	err := publish(l.message(topic))
	if shoal.ReasonCodeOf(err, packets.Success) == packets.PacketTooLarge {
		l.Truncated = true
		l.Text = ""
		l.Message = &document.Message{
			Topic: Shorten(m.TopicName), Payload: m.Payload[:min(len(m.Payload), shown)],
			QoS: byte(m.QoS), Retain: m.Retain, Client: Shorten(m.Publisher), Time: l.Message.Time,
			User: Shorten(m.User), ID: l.Message.ID, Created: l.Message.Created,
		}
		err = publish(l.message(topic))
	}
	if IsFinal(err) {
		return nil // the letter is kept all the same
	}
	return err
}

func (l *Letter) message(topic string) shoal.Message {
	properties := packets.Properties{
		ContentType:    packets.Some("application/json"),
		UserProperties: []packets.UserProperty{{Key: mark, Value: l.Bridge + l.Rule}},
	}
	return shoal.Message{TopicName: topic, Payload: l.encode(), QoS: 1, Properties: properties}
}

// encode returns the letter as JSON. It inserts the payload itself, because package json would make
// three copies of it, and a large payload is often the reason for a letter.
func (l *Letter) encode() []byte {
	rest := *l
	message := *l.Message
	payload := l.Message.Payload
	rest.Message = &message
	message.Payload = payload[:0]
	text, _ := json.Marshal(&rest) // all fields can be encoded
	if len(payload) == 0 {
		return text
	}
	const key = `"payload":"` // no string has this, because its quotes are escaped
	at := bytes.Index(text, []byte(key)) + len(key)
	whole := make([]byte, 0, len(text)+base64.StdEncoding.EncodedLen(len(payload)))
	whole = base64.StdEncoding.AppendEncode(append(whole, text[:at]...), payload)
	return append(whole, text[at:]...)
}

// IsFinal reports whether the broker would refuse a message again, however long it waits.
func IsFinal(err error) bool {
	e, ok := errs.As[*errs.Error](err)
	if !ok {
		return false
	}
	switch e.ReasonCode {
	case packets.TopicNameInvalid, packets.PacketTooLarge, packets.QoSNotSupported,
		packets.NotAuthorized: // the last one is for a tenant that was deleted
		return true
	case packets.QuotaExceeded: // also the code for a lack of memory or disk, which passes
		return e == errs.ErrRetainedFull || e == errs.ErrTooManyProperties
	}
	return false
}
