package kafka

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
)

// The name of a bridge in a record does not prove a loop, because stream processors copy the
// headers of their input to their output.

// A message that is made from a record with the name of any bridge gets one more hop. So a loop
// through a message rule, a client or a second bridge ends after maxHops turns. The bridge to MQTT
// counts alike.
const maxHops = 16

// loops reports whether a record, of which m is the message, goes round in a loop.
func (r *reader) loops(rec *kgo.Record, m *shoal.Message) bool {
	writer := headerOf(rec.Headers, headerBridge)
	if writer == "" {
		return false
	}
	hops := 0
	for _, u := range m.Properties.UserProperties {
		if u.Key == delivery.HopProperty {
			hops++
		}
	}
	// The bridge has written the record to this topic, and its message belongs there too.
	client := headerOf(rec.Headers, headerClient)
	echo := writer == r.b.cfg.Name &&
		r.b.leadsTo(headerOf(rec.Headers, headerTopic), client, rec.Topic) &&
		r.b.leadsTo(m.TopicName, client, rec.Topic)
	return echo || hops > maxHops
}

// leadsTo reports whether a rule sends a client's messages for a TopicName to a topic in Kafka.
func (b *Bridge) leadsTo(name, client, topic string) bool {
	m := &shoal.Message{TopicName: name, Publisher: client}
	for _, i := range b.appendRules(nil, name) {
		if to, _ := kafkaTopic(b.outs[i].topic.fill(valuesOf(m))); to == topic {
			return true
		}
	}
	return false
}

// skip counts a record that loops, and logs the first one.
func (r *reader) skip(rec *kgo.Record, m *shoal.Message) {
	r.h.Drop(m.TopicName, m.QoS, shoal.DropRefused)
	if !r.warnedOfLoop.Swap(true) {
		r.h.Logger().Warn("kafka: records that would loop are skipped, and counted as refused; this is logged only once",
			"kafka_topic", rec.Topic, "topic", m.TopicName)
	}
}
