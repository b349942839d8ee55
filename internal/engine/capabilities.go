package engine

import "github.com/shoalmq/shoal/packets"

// Capabilities is the internal form of shoal.Capabilities, which has the documentation.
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

func (c *Capabilities) maximumQoS() packets.QoS { return c.MaximumQoS.Or(2) }
