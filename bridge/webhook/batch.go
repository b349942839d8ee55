package webhook

import (
	"bytes"
	"encoding/json"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/document"
)

// Batch is the body of a request.
type Batch struct {
	Bridge string `json:"bridge"`
	Node   string `json:"node,omitempty"`
	Items  []Item `json:"items"` // in order
}

// Item is a message or an event.
type Item struct {
	Message *document.Message `json:"message,omitempty"`
	Event   *document.Event   `json:"event,omitempty"`
}

func encoded(v any) json.RawMessage {
	text, _ := json.Marshal(v) // it cannot fail, because emit has already encoded events
	return text
}

// body returns the body of a request.
func (s *sender) body(batch []shoal.Message) (text []byte) {
	if s.cfg.Body != BodyLines && s.cfg.Body != BodyPayload {
		return s.batchOf(batch)
	}
	for i := range batch {
		text = append(text, batch[i].Payload...)
		if s.cfg.Body == BodyLines && !bytes.HasSuffix(batch[i].Payload, []byte("\n")) {
			text = append(text, '\n')
		}
	}
	return text
}

// batchOf returns a Batch as JSON.
func (s *sender) batchOf(batch []shoal.Message) []byte {
	events := s.h.Topic(eventTopic)
	items := make([]any, len(batch))
	for i := range batch {
		if m := &batch[i]; m.TopicName == events {
			items[i] = map[string]json.RawMessage{"event": m.Payload}
		} else {
			items[i] = Item{Message: document.OfMessage(m)}
		}
	}
	return encoded(struct {
		Bridge string `json:"bridge"`
		Node   string `json:"node,omitempty"`
		Items  []any  `json:"items"`
	}{s.h.Name(), s.h.Node(), items})
}
