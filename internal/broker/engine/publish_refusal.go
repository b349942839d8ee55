package engine

import (
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/packets"
)

func (c *Conn) dropPublish(p *packets.Publish, why metrics.DropReason,
	code packets.ReasonCode,
) packets.ReasonCode {
	c.b.Drop(metrics.DroppedEvent{
		ClientID: c.clientID, TopicName: strings.Clone(p.TopicName), QoS: p.QoS,
		Reason: why,
	})
	return code
}

// refusedPublish answers a PUBLISH that was refused.
func (c *Conn) refusedPublish(batch *Batch, p *packets.Publish,
	code packets.ReasonCode,
) *connEnd {
	if c.readRare().tooFast {
		err := &errs.Error{ReasonCode: packets.MessageRateTooHigh, Reason: batch.reason}
		return c.protocolEnd(err)
	}
	switch {
	case p.QoS == 0:
	case batch.reason == membership.ReasonNotServing:
		// This node may serve again at the next message. If that were accepted, and the connection
		// ended before the client had the answer to this one, subscribers would get this one later.
		end := &connEnd{code: code, err: errs.ErrNotServing, notify: true, reason: batch.reason}
		if cl := c.b.cluster; cl != nil {
			why := cl.redirectReason(batch.reason)
			end.code = why.code
			end.reference = c.b.referenceFor(c.listener.Value(), why.reference)
		}
		return end
	case code == packets.ServerUnavailable || code == packets.ServerBusy:
		// A hook or the Authorizer cannot take the message now. Without an answer, the client sends
		// it again on its next connection, before the later ones [MQTT-4.4.0-1].
		return &connEnd{
			code: packets.ServerBusy, reason: batch.reason, notify: true,
			err: &errs.Error{ReasonCode: code, Reason: reasonWithheld, Err: batch.cause},
		}
	case batch.reason == reasonNoMemory && c.version < packets.V5:
		// MQTT 3.1.1 cannot refuse a message, and it must not be acknowledged, so the connection
		// is closed.
		return &connEnd{code: code, err: errNoMemoryForMore, notify: true}
	}
	if p.QoS == 0 {
		batch.reason = ""
		return nil
	}
	batch.endRun()
	slot := AckSlot{ID: p.PacketID, Type: packets.TypePubAck, code: code, reason: batch.reason}
	batch.reason = ""
	if p.QoS == 2 {
		slot.Type = packets.TypePubRec
	}
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if c.s.conn != c {
		return &connEnd{code: packets.SessionTakenOver, err: errConnClosed}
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
