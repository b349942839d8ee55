package monitor

import (
	"bytes"
	"cmp"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// maxPayload is the most bytes of a payload in a description.
const maxPayload = 64 << 10

// MessageInfoOf describes a message, except for its age.
func MessageInfoOf(m *core.Message, c *clock.Clock, payloads bool) MessageInfo {
	info := MessageInfo{
		TopicName: m.TopicName, QoS: m.QoS, Retain: m.Retain, Publisher: m.Publisher,
		User: m.User, Size: len(m.Payload), ExpiresAt: c.Show(m.Expires),
	}
	if payloads {
		info.Payload = bytes.Clone(m.Payload[:min(len(m.Payload), maxPayload)])
		if m.Properties != nil {
			info.Properties = core.ForwardedProperties(m.Properties)
		}
	}
	return info
}

// RetainedInfoOf describes a retained message on a node that has known all of them since a time.
func RetainedInfoOf(m *core.Message, c *clock.Clock, since int64, payloads bool) MessageInfo {
	info := MessageInfoOf(m, c, payloads)
	if m.IsTimed() {
		info.Age = max(0, time.Duration(c.Wall()-m.ArrivedAt()))
		return info
	}
	// Another message has no time of its own if it was restored, from a store or from the log.
	at := int64(m.Retained)
	info.Age = max(0, time.Duration(c.Now()-max(at, since)))
	info.AgeIsMinimum = at < since
	return info
}

// QueuedMessageOf describes an entry of a session that this node has had since a time.
func QueuedMessageOf(e *core.Entry, c *clock.Clock, since int64, payloads bool) QueuedMessage {
	m := QueuedMessage{
		MessageInfo: MessageInfoOf(e.Msg, c, payloads), InFlight: e.State != core.Queued,
		PacketID: e.PacketID, Group: e.Share,
	}
	m.QoS, m.Retain = e.QoS, e.Retain
	m.Age, m.AgeIsMinimum = Age(e.Msg.ArrivedAt(), c, since)
	return m
}

// Age returns the age of a message that has arrived at a wall time. If that is 0, the age counts
// from the steady time since, and is only a minimum.
func Age(arrivedAt int64, c *clock.Clock, since int64) (age time.Duration, isMinimum bool) {
	return max(0, time.Duration(c.Wall()-cmp.Or(arrivedAt, since+c.Correction()))), arrivedAt == 0
}
