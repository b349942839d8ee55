package delivery

import (
	"encoding/json"

	"github.com/shoalmq/shoal/bridge/document"
)

// An event has the payload of its message in base64, which takes a third more. So a system may
// refuse the event although it would take the message. The bridge then sends the event again
// without the payload.

const (
	// largestPayload is the size of the largest payload that an event of a delivery has. In base64
	// it stays below the 20 MiB that a cluster can queue.
	largestPayload = 14 << 20
	// largestTruncated is the size up to which a truncated event keeps the properties.
	largestTruncated = 4 << 10
)

// Truncate returns an encoded event without the payload of its message, and the kind of the event.
// It returns nil if there is nothing to leave out.
func Truncate(event []byte) (truncated []byte, kind string) {
	var e document.Event
	if json.Unmarshal(event, &e) != nil || e.Message == nil || e.Truncated {
		return nil, ""
	}
	removePayload(&e)
	truncated, _ = json.Marshal(&e) // it cannot fail for this type
	if len(truncated) > largestTruncated {
		m := e.Message
		e.Message = &document.Message{
			Topic: m.Topic, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain, Client: m.Client,
			Time: m.Time,
		}
		truncated, _ = json.Marshal(&e)
	}
	return truncated, e.Event
}

func removePayload(e *document.Event) {
	e.Message.Payload = []byte{}
	e.Truncated = true
}
