package engine

import (
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/packets"
)

// The publisher's node refuses a large message that would enter the replicated log; package limits
// says why.

// checkLogLimit returns an error if the routed message would enter the replicated log, and is too
// large for that. size is that of its packet in bytes.
func (b *Broker) checkLogLimit(r *Routed, size int) *errs.Error {
	if b.limits.FitsIntoLog(size) || !b.entersLog(r) {
		return nil
	}
	return b.limits.TooLargeForLog(size)
}

// entersLog reports whether the routed message is retained, or may be queued for a session in the
// replicated log. It looks at all sessions, which costs less than replicating a large message.
func (b *Broker) entersLog(r *Routed) bool {
	switch {
	case r.packet.Retain:
		return true
	case b.cluster.sharedWriter != nil, r.QoS() == 0 && !b.cfg.Compatibility.QueueQoS0:
		return false
	}
	return b.cluster.State().HasStoredSubscriber(r.packet.TopicName)
}

// refuseForLog answers a PUBLISH for which checkLogLimit has returned err. MQTT 3 cannot refuse a
// message, so the connection ends as after any packet that is too large.
func (c *Conn) refuseForLog(batch *Batch, p *packets.Publish, err *errs.Error) *connEnd {
	if p.QoS > 0 && c.version < packets.V5 {
		c.b.drops.Refuse(metrics.DroppedEvent{
			ClientID: c.clientID, TopicName: strings.Clone(p.TopicName), QoS: p.QoS,
			Reason: metrics.DropOverLimit,
		})
		return c.protocolEnd(err)
	}
	// A PUBACK cannot have the reason code Packet too large (section 3.4.2.1).
	return c.refusePublish(batch, p,
		&refusal{code: packets.QuotaExceeded, reason: err.Reason, drop: metrics.DropOverLimit})
}
