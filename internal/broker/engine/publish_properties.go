package engine

import (
	"slices"

	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// PropertySource adds User Properties to new messages; see shoal.WithUserProperties.
type PropertySource struct {
	Filters []string
	// For returns the properties for a message that arrives at a time in Unix nanoseconds.
	For func(m Message, arrived int64) []packets.UserProperty
}

func (s *PropertySource) matches(topic string) bool {
	return slices.ContainsFunc(s.Filters, func(f string) bool { return topics.Match(f, topic) })
}

// addsPropertiesTo reports whether addProperties has anything to do for a topic.
func (b *Broker) addsPropertiesTo(topic string) bool {
	for i := range b.hooks.Properties {
		if b.hooks.Properties[i].matches(topic) {
			return true
		}
	}
	return false
}

// addProperties appends the application's User Properties to those of a new message, which it
// leaves in their order [MQTT-3.3.2-17] [MQTT-3.3.2-18].
func (b *Broker) addProperties(batch *Batch, p *packets.Publish, publisher, user string) {
	m := Message{
		TopicName: p.TopicName, Payload: p.Payload, QoS: p.QoS, Retain: p.Retain,
		Properties: p.Properties, Publisher: publisher, User: user,
	}
	arrived := batch.nano + b.clock.Correction()
	list := &p.Properties.UserProperties
	for i := range b.hooks.Properties {
		if s := &b.hooks.Properties[i]; s.matches(p.TopicName) {
			b.guard.Call(func() { *list = slices.Concat(*list, s.For(m, arrived)) })
		}
	}
}
