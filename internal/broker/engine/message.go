package engine

import (
	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/metrics"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Message is an Application Message as hooks and the application see it. See
// shoal.Message.
type Message struct {
	TopicName       string
	Payload         []byte
	QoS             packets.QoS
	Retain          bool
	Properties      packets.Properties
	Publisher       string
	User            string // the root package clears it in the messages of the application
	OnBehalfOf      string // the ClientID of a client whose message the application publishes
	Durability      ack.Durability
	needsSubscriber bool // see PublishRequest
	isOwn           bool // see own
}

// own replaces the slices of m by copies, unless it has done so before. A hook may then keep the
// message although its publisher reuses the slices.
func (m *Message) own() {
	if m.isOwn {
		return
	}
	p := packets.Publish{Payload: m.Payload, Properties: m.Properties}
	own := p.Clone()
	m.Payload, m.Properties, m.isOwn = own.Payload, own.Properties, true
}

func (m *Message) size() int { return core.SizeOf(m.TopicName, m.Payload, &m.Properties) }

// dropped returns the event for a drop or a refusal of the message.
func (m *Message) dropped(clientID string, reason metrics.DropReason) metrics.DroppedEvent {
	return metrics.DroppedEvent{
		ClientID: clientID, TopicName: m.TopicName, QoS: m.QoS, Reason: reason,
	}
}

// storedSize is size for a message that may have to be stored, and otherwise 0.
func (m *Message) storedSize() int {
	if m.QoS == 0 && !m.Retain {
		return 0
	}
	return m.size()
}

func sizeOfPublish(p *packets.Publish) int {
	return core.SizeOf(p.TopicName, p.Payload, &p.Properties)
}

// MsgID identifies a message in the whole cluster.
type MsgID = core.ID

// MessageOf converts a message that sessions share into a Message.
func MessageOf(m *core.Message, now int64) Message {
	pub := Message{
		TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
		Publisher: m.Publisher, User: m.User,
	}
	if m.Properties != nil {
		pub.Properties = *m.Properties
	}
	pub.Properties.MessageExpiryInterval = m.ExpiryInterval(now)
	return pub
}

// publishOf returns the PUBLISH packet for m.
func publishOf(m *Message) packets.Publish {
	p := packets.Publish{
		TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
		Properties: m.Properties,
	}
	p.Properties.TopicAlias = packets.Optional[uint16]{} // which belongs to a connection
	p.Properties.SubscriptionIdentifiers = nil
	return p
}

// publishOfShared returns the PUBLISH packet for m.
func publishOfShared(m *core.Message) packets.Publish {
	p := packets.Publish{TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain}
	if m.Properties != nil {
		p.Properties = *m.Properties
	}
	return p
}
