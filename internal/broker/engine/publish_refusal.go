package engine

import (
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/packets"
)

// refusal says why a PUBLISH is refused. A step that accepts it returns nil, which costs less
// than the zero value.
type refusal struct {
	code        packets.ReasonCode
	disconnects bool               // the client has exceeded a rate limit that ends its connection
	closing     bool               // the connection has been told to end
	reason      string             // the Reason String
	cause       error              // the error of the program, if that has refused the message
	drop        metrics.DropReason // for the counters and the observers
	// waitsFor is set if the message would be accepted later; see Conn.refuseOrHold.
	waitsFor limits.Cause
}

// refusalUntil returns a refusal that lasts only as long as its cause.
func refusalUntil(why limits.Cause, err *errs.Error, drop metrics.DropReason) *refusal {
	return &refusal{code: err.ReasonCode, reason: err.Reason, drop: drop, waitsFor: why}
}

// refusePublish reports a PUBLISH as dropped, and answers it.
func (c *Conn) refusePublish(batch *Batch, p *packets.Publish, r *refusal) *connEnd {
	var at limits.Cause
	if r.drop == metrics.DropBrokerFull {
		at.Limit = limits.CauseRetained
	}
	// MQTT 3 cannot refuse the message, so its publisher gets an acknowledgement.
	c.b.drops.DropFor(at, p.QoS > 0 && c.version < packets.V5, c.dropOf(p, r.drop))
	end := c.answerRefused(batch, p, r)
	// Otherwise nothing tells the client.
	if p.QoS > 0 && (c.version >= packets.V5 || end != nil) {
		c.b.counters.CountRefusal(r.drop)
	}
	return end
}

// dropOf returns the event for a drop or a refusal of the client's PUBLISH.
func (c *Conn) dropOf(p *packets.Publish, reason metrics.DropReason) metrics.DroppedEvent {
	return metrics.DroppedEvent{
		ClientID: c.clientID, TopicName: p.TopicName, QoS: p.QoS, Reason: reason,
	}
}

// answerRefused queues the answer to a refused PUBLISH, or returns how the connection ends instead.
func (c *Conn) answerRefused(batch *Batch, p *packets.Publish, r *refusal) *connEnd {
	switch {
	case r.disconnects:
		return c.protocolEnd(&errs.Error{ReasonCode: packets.MessageRateTooHigh, Reason: r.reason})
	case p.QoS == 0:
		return nil
	case r.closing:
		return c.endFor(c.closing.Load())
	case r.reason == membership.ReasonNotServing:
		// This node may serve again at the next message. If that were accepted, and the connection
		// ended before the client had the answer to this one, subscribers would get this one later.
		end := &connEnd{code: r.code, err: errs.ErrNotServing, notify: true, reason: r.reason}
		if cl := c.b.cluster; cl != nil {
			why := cl.redirectReason(r.reason)
			end.code = why.code
			end.reference = c.b.referenceFor(*c.listener, why.reference)
		}
		return end
	case r.code == packets.ServerUnavailable || r.code == packets.ServerBusy:
		// A hook or the Authorizer cannot take the message now. Without an answer, the client sends
		// it again on its next connection, before the later ones [MQTT-4.4.0-1].
		return &connEnd{
			code: packets.ServerBusy, reason: r.reason, notify: true,
			err: &errs.Error{ReasonCode: r.code, Reason: reasonWithheld, Err: r.cause},
		}
	}
	batch.endRun()
	slot := AckSlot{ID: p.PacketID, Type: packets.TypePubAck, code: r.code, reason: r.reason}
	if p.QoS == 2 {
		slot.Type = packets.TypePubRec
	}
	c.s.lock()
	defer c.s.unlock()
	if c.s.conn != c {
		return takenOver()
	}
	if p.QoS == 2 {
		c.s.queue.Release(p.PacketID)
		if c.version < packets.V5 {
			// The client continues with PUBREL, for an identifier that is no longer in use. That
			// is allowed [MQTT-3.3.5-2].
			slot.code = packets.Success
			c.s.queue.Finish()
		}
	}
	c.queueAck(slot)
	c.refused(&slot, slot.code)
	batch.markDirty(c)
	return nil
}

const reasonWithheld = "a message was not acknowledged, so that the client sends it again"
