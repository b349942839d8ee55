package limits

import (
	"github.com/shoalmq/shoal/packets"
)

// Capabilities turns optional features of MQTT off. See shoal.Capabilities.
type Capabilities struct {
	MaximumQoS                packets.Optional[packets.QoS]
	NoRetain                  bool
	NoWildcardSubscriptions   bool
	NoSubscriptionIdentifiers bool
	NoSharedSubscriptions     bool
	NoTopicAliases            bool
	MinimumVersion            packets.Version
}

// limit disables Limits for which there is no capability.
func (c *Capabilities) limit(l *Limits) {
	if c.NoTopicAliases {
		l.TopicAliasMaximum, l.OutboundTopicAliases = 0, 0
	}
}

// HighestQoS returns the Maximum QoS.
func (c *Capabilities) HighestQoS() packets.QoS { return c.MaximumQoS.Or(2) }

// Announce adds what is turned off to the properties of a CONNACK.
func (c *Capabilities) Announce(pr *packets.Properties) {
	if q := c.HighestQoS(); q < 2 {
		pr.MaximumQoS = packets.Some(byte(q))
	}
	off := func(unavailable bool) (o packets.Optional[byte]) {
		if unavailable {
			o = packets.Some(byte(0))
		}
		return o
	}
	pr.RetainAvailable = off(c.NoRetain)
	pr.WildcardSubscriptionAvailable = off(c.NoWildcardSubscriptions)
	pr.SubscriptionIdentifierAvailable = off(c.NoSubscriptionIdentifiers)
	pr.SharedSubscriptionAvailable = off(c.NoSharedSubscriptions)
}

// CheckPublish checks a PUBLISH for what the decoder cannot know.
func (c *Capabilities) CheckPublish(p *packets.Publish) error {
	fault := func(code packets.ReasonCode, field, problem, clause string) error {
		return &packets.Error{
			Code: code, Packet: packets.TypePublish, Field: field,
			Problem: problem, Clause: clause,
		}
	}
	switch {
	case len(p.Properties.SubscriptionIdentifiers) > 0:
		return fault(packets.ProtocolError, "Subscription Identifier",
			"must not be sent by a client", "MQTT-3.3.4-6")
	case p.QoS > c.HighestQoS():
		return fault(packets.QoSNotSupported, "QoS", "is higher than this server's Maximum QoS",
			"MQTT-3.2.2-11")
	case p.Retain && c.NoRetain:
		return fault(packets.RetainNotSupported, "RETAIN", "this server retains no messages",
			"MQTT-3.2.2-14")
	}
	return nil
}

// SubscriptionIDs returns the Subscription Identifiers of a SUBSCRIBE, unless there may be none.
func (c *Capabilities) SubscriptionIDs(p *packets.Subscribe) ([]uint32, error) {
	ids := p.Properties.SubscriptionIdentifiers
	if len(ids) > 0 && c.NoSubscriptionIdentifiers {
		return nil, &packets.Error{
			Code: packets.SubscriptionIdentifiersNotSupported, Packet: packets.TypeSubscribe,
			Field:   "Subscription Identifier",
			Problem: "this server does not support any", Clause: "section 3.2.2.3.12",
		}
	}
	return ids, nil
}
