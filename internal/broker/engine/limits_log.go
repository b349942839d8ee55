package engine

import (
	"fmt"
	"math"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/packets"
)

// A message is one entry of the replicated log. Every node copies that entry several times, and
// applies nothing else meanwhile. On a busy machine, a very large entry stalls a node until its
// lease ends, which disconnects all its clients. So the publisher's node refuses a large message
// that would enter the log. Other messages only have to fit into Limits.MaximumPacketSize.

// defaultLogLimit is the size of the largest message that enters the log, in bytes, unless the user
// has chosen a larger MaximumPacketSize.
const defaultLogLimit = 20 << 20

// commandOverhead is the room that a command of the replicated log needs in addition to its
// largest message, for smaller messages and headers.
const commandOverhead = 2 << 20

// fitIntoLog lowers l.MaximumPacketSize to what one command can carry, and returns the size of the
// largest message that may enter the log. isChosen says that the size is not a default.
func (b *Broker) fitIntoLog(l *Limits, isChosen bool) (logLimit int) {
	if b.cfg.MaxCommand == nil {
		return math.MaxInt
	}
	const setting = "Limits.MaximumPacketSize (mqtt.options.capabilities.maximum-packet-size)"
	asked := l.MaximumPacketSize
	most := uint32(max(b.cfg.MaxCommand()-commandOverhead, commandOverhead))
	l.MaximumPacketSize = min(asked, most)
	switch {
	case asked > most:
		say := b.log.Debug
		if isChosen {
			say = b.log.Warn
		}
		say("the cluster lowers the maximum packet size, and refuses a message above "+
			"largest_stored if it must replicate it", "setting", setting, "asked", asked,
			"in_force", most, "largest_stored", min(most, defaultLogLimit))
	case asked == most: // a program may have passed back what Limits has returned
	case isChosen && asked > defaultLogLimit:
		b.log.Warn("messages of the maximum packet size may cost nodes their leases if they are "+
			"retained or queued", "setting", setting, "in_force", asked, "safe", defaultLogLimit)
		return math.MaxInt
	}
	return defaultLogLimit
}

// checkLogLimit returns an error if the routed message would enter the replicated log, and is too
// large for that. size is that of its packet in bytes.
func (b *Broker) checkLogLimit(r *Routed, size int) *errs.Error {
	limit := b.limits.Load().logLimit
	if size <= limit || !b.entersLog(r) {
		return nil
	}
	return &errs.Error{
		ReasonCode: packets.PacketTooLarge,
		Reason: fmt.Sprintf("the message has %d bytes, and a cluster retains or queues at most "+
			"%d, unless Limits.MaximumPacketSize (mqtt.options.capabilities.maximum-packet-size) "+
			"is set to more, and to less than %d", size, limit, b.cfg.MaxCommand()-commandOverhead),
	}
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
		c.b.reportRefusal(metrics.DroppedEvent{
			ClientID: c.clientID, TopicName: strings.Clone(p.TopicName), QoS: p.QoS,
			Reason: metrics.DropOverLimit,
		})
		return c.protocolEnd(err)
	}
	// A PUBACK cannot have the reason code Packet too large (section 3.4.2.1).
	return c.refusePublish(batch, p,
		&refusal{code: packets.QuotaExceeded, reason: err.Reason, drop: metrics.DropOverLimit})
}
