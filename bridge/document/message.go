package document

import (
	"encoding/hex"
	"time"

	"github.com/shoalmq/shoal"
)

// Message is a published message.
type Message struct {
	Topic   string `json:"topic"`
	Payload []byte `json:"payload"` // base64
	QoS     byte   `json:"qos"`
	Retain  bool   `json:"retain"`
	Client  string `json:"client,omitempty"` // the publisher's ClientID
	Time    string `json:"time"`             // RFC 3339; when it was sent, or for Kafka arrived

	// These fields are the same as in [shoal.Message]. A message in an event has no ID, and only a
	// stated time.
	User    string    `json:"user,omitempty"`
	ID      string    `json:"id,omitempty"` // hexadecimal
	Created time.Time `json:"created,omitzero"`

	ContentType     string         `json:"contentType,omitempty"`
	ResponseTopic   string         `json:"responseTopic,omitempty"`
	CorrelationData []byte         `json:"correlationData,omitempty"` // base64
	PayloadFormat   *byte          `json:"payloadFormat,omitempty"`
	Expiry          *uint32        `json:"expiry,omitempty"` // seconds left
	UserProperties  []UserProperty `json:"userProperties,omitempty"`
}

// UserProperty is a User Property of a [Message].
type UserProperty struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// OfMessage returns the document for a message. It shares the payload and the Correlation Data
// with m.
func OfMessage(m *shoal.Message) *Message {
	p := &m.Properties
	d := &Message{
		Topic: m.TopicName, Payload: m.Payload, QoS: byte(m.QoS), Retain: m.Retain,
		Client: m.Publisher, User: m.User, Time: now(), Created: m.Created().UTC(),
		ContentType: p.ContentType.Or(""), ResponseTopic: p.ResponseTopic.Or(""),
		CorrelationData: p.CorrelationData,
	}
	if id := m.ID(); id != [16]byte{} {
		d.ID = hex.EncodeToString(id[:])
	}
	if v, ok := p.PayloadFormatIndicator.Get(); ok {
		d.PayloadFormat = &v
	}
	if v, ok := p.MessageExpiryInterval.Get(); ok {
		d.Expiry = &v
	}
	for _, u := range p.UserProperties {
		d.UserProperties = append(d.UserProperties, UserProperty{u.Key, u.Value})
	}
	return d
}

func now() string { return time.Now().UTC().Format(time.RFC3339Nano) }
