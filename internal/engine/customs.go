package engine

import (
	"context"

	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Compatibility has deviations from the specification that a program can choose, because clients
// of other brokers rely on them. The options of package shoal that set them say what they do.
type Compatibility struct {
	UpgradeQoS       bool
	NoWillOnTakeover bool
	RetainedRights   bool
	IDPrefix         *string // nil: the default
}

// keepsQuiet reports whether the connection's will must not be published because the client has
// reconnected; see WithoutWillOnTakeover.
func (c *conn) keepsQuiet() bool {
	k := c.order.Load()
	return c.b.cfg.Compatibility.NoWillOnTakeover && k != nil && k.code == packets.SessionTakenOver
}

// outgoing returns the QoS with which a message goes to a subscriber.
func (c *Compatibility) outgoing(subscribed, published packets.QoS) packets.QoS {
	if c.UpgradeQoS {
		return subscribed
	}
	return min(subscribed, published)
}

// mayStillBeRetained reports whether the publisher of a retained message still has the right to
// publish it. Without WithRetainedRights this is always so.
func (b *Broker) mayStillBeRetained(sc *scratch, m *core.Message) bool {
	if !b.cfg.Compatibility.RetainedRights || b.access.Authorize == nil || m.Publisher == "" {
		return true
	}
	who := b.creatorOf(m.Publisher)
	if !who.Known {
		return true
	}
	sc.flush()
	ctx, cancel := context.WithTimeout(b.life, subscribeTimeout)
	defer cancel()
	err := b.authorize(ctx, &AccessRequest{
		ClientID: m.Publisher, Principal: &Principal{Name: who.Name}, Action: ActionPublish,
		Topic: m.TopicName, QoS: m.QoS, Retain: true,
	})
	if err != nil {
		b.Drop(DroppedEvent{
			ClientID: m.Publisher, TopicName: m.TopicName, QoS: m.QoS,
			Reason: DropNotAuthorized,
		})
	}
	return err == nil
}
