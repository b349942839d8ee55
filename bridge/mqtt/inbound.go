package mqtt

import (
	"context"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// receive forwards a message from the other broker to this one. conn ends with the connection.
func (c *crossing) receive(conn context.Context, p *packets.Publish, accepted func(error)) {
	if p.Retain {
		c.retainedAt.Store(time.Now().UnixNano())
	}
	topic, way := c.b.in.find(p.TopicName)
	wasHere := c.b.marks.wasHere(&p.Properties)
	crossed := hops(&p.Properties)
	var why shoal.DropReason
	switch {
	case wasHere && p.Retain:
		// mosquitto answers a SUBSCRIBE with the bridge's own retained messages
		accepted(nil)
		return
	case way == nil: // the subscription belongs to a rule that was removed
		topic, why = p.TopicName, shoal.DropRefused
	case wasHere || crossed >= MaxHops:
		c.warnOfLoop(topic)
		why = shoal.DropRefused
	case p.Properties.MessageExpiryInterval.Or(1) == 0:
		// A broker must repeat a message that it has sent to a dead connection, even when that has
		// expired [MQTT-4.4.0-1].
		why = shoal.DropExpired
	}
	if why != "" {
		c.h.Drop(topic, p.QoS, why)
		accepted(nil)
		return
	}
	m := shoal.Message{
		TopicName: topic, Payload: p.Payload, QoS: min(way.rule.QoS, p.QoS), Retain: p.Retain,
		Properties: p.Properties,
	}
	m.Properties.SubscriptionIdentifiers = nil
	own := &m.Properties.UserProperties
	// A client's key is unique only for that client, and the bridge does not know which one it is.
	if crossed == 0 && session.HasKey(*own) {
		*own = session.WithKey(*own, "")
	}
	if c.b.cfg.Version >= packets.V5 {
		*own = append(*own, hop(c.b.marks.in))
	}
	from := delivery.Origin{
		Tenant: way.tenant, Place: func() string { return "topic " + p.TopicName },
	}
	isReliable := m.QoS > 0
	c.publishOrHold(conn, m, from, func(err error) {
		if err == nil {
			c.hasReceived.Store(true)
		}
		if err == nil && isReliable {
			c.hasTaken.Store(true)
		}
		accepted(err)
	})
}
