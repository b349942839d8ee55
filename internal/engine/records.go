package engine

import (
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

type msgID = core.ID

// publishOfMessage returns the PUBLISH packet for m.
func publishOfMessage(m *core.Message) packets.Publish {
	p := packets.Publish{TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain}
	if m.Properties != nil {
		p.Properties = *m.Properties
	}
	return p
}
