package engine

import (
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Message is the internal form of shoal.Message, which has the documentation.
type Message struct {
	TopicName  string
	Payload    []byte
	QoS        packets.QoS
	Retain     bool
	Properties packets.Properties
	Publisher  string
	Durability Durability
}

// DropReason is the internal form of shoal.DropReason, which has the documentation.
type DropReason string

// The values of DropReason, which are those of package shoal.
const (
	DropExpired       DropReason = "expired"
	DropTooLarge      DropReason = "too_large"
	DropQueueFull     DropReason = "queue_full"
	DropSlowConsumer  DropReason = "slow_consumer"
	DropRefused       DropReason = "refused"
	DropSessionEnded  DropReason = "session_ended"
	DropPeerQueueFull DropReason = "peer_full"
	DropNotServing    DropReason = "not_serving"
	DropStoreAway     DropReason = "store_away"
	DropNotAuthorized DropReason = "not_authorized"
	DropRateLimited   DropReason = "rate_limited"
	DropIntercepted   DropReason = "intercepted"
	DropBrokerFull    DropReason = "broker_full"
	DropMemory        DropReason = "memory"
	DropOverLimit     DropReason = "over_limit"
	DropOffline       DropReason = "offline"
)

// publicMessage converts a message that sessions share into a Message.
func publicMessage(m *core.Message, now int64) Message {
	pub := Message{
		TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
		Publisher: m.Publisher,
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
